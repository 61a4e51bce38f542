"""What an instance type supports, according to moto's copy of DescribeInstanceTypes."""

from moto.ec2.models.instance_types import INSTANCE_TYPES


def architectures(instance_type: str) -> list[str]:
    """List the architectures of the AMIs that an instance type can run."""
    return list(INSTANCE_TYPES[instance_type]["ProcessorInfo"]["SupportedArchitectures"])


def boot_mode(of_image: str | None, instance_type: str) -> str:
    """Return how an instance type boots an AMI with this BootMode (EC2 User Guide, "Instance launch behavior").

    >>> boot_mode("uefi-preferred", "t3.micro"), boot_mode("uefi-preferred", "t2.micro")
    ('uefi', 'legacy-bios')
    """
    supported = INSTANCE_TYPES[instance_type]["SupportedBootModes"]
    wanted = of_image in ("uefi", "uefi-preferred") or "legacy-bios" not in supported
    return "uefi" if wanted and "uefi" in supported else "legacy-bios"
