"""Requests that AWS refuses and moto accepts, each with AWS's error and a source. The reference lists them."""

from enum import Enum, unique

_CHARACTERS = (
    "Valid descriptions are strings less than 256 characters from the following set:  a-zA-Z0-9. _-:/()#,@[]+=&;{{}}!$*"
)
_GITHUB = "https://github.com"
_AUTO_SCALING = "https://docs.aws.amazon.com/autoscaling/ec2/APIReference"


@unique
class Refusal(Enum):
    """One row: the request, AWS's error code and message, and where that is documented or reported."""

    ARCHITECTURE = (
        "an instance type of another architecture than the AMI",
        "InvalidParameterValue",
        (
            "The architecture '{of_type}' of the specified instance type does not match the architecture '{of_image}' "
            "of the specified AMI. Specify an instance type and an AMI that have matching architectures, and try "
            "again. You can use 'describe-instance-types' or 'describe-images' to discover the architecture of the "
            "instance type or AMI."
        ),
        f"{_GITHUB}/skypilot-org/skypilot/issues/6315",
    )
    BOOT_MODE = (
        "an AMI with the boot mode uefi on an instance type without UEFI",
        "InvalidParameterValue",
        (
            "The {instance_type} instance type does not support an AMI with a boot mode of UEFI. Only instance types "
            "built on the Nitro System support UEFI. Specify an instance type that supports UEFI, and try again."
        ),
        f"{_GITHUB}/RhinoSecurityLabs/cloudgoat/issues/247",
    )
    INTERFACE_AND_GROUPS = (
        "a network interface beside the instance's security groups",
        "InvalidParameterCombination",
        "Network interfaces and an instance-level security groups may not be specified on the same request",
        f"{_GITHUB}/ansible-collections/amazon.aws/issues/157",
    )
    GROUP_NAMES = (
        "security groups by name, with a subnet",
        "InvalidParameterCombination",
        "The parameter groupName cannot be used with the parameter subnet",
        f"{_GITHUB}/aws/aws-cli/issues/2453",
    )
    TAG_KEY = (
        "a tag key with a slash or a space while tags are in the metadata; in a group, the scaling activity fails",
        "InvalidParameterValue",
        (
            "'{key}' is not a valid tag key. Tag keys must match pattern ([0-9a-zA-Z\\\\-_+=,.@:]{{1,255}}), and must"
            " not be a reserved name ('.', '..', '_index')"
        ),
        f"{_GITHUB}/kubernetes/cloud-provider-aws/issues/436",
    )
    EBS_OPTIMIZED = (
        "EBS optimization on an instance type without it, such as t2; in a group, the scaling activity fails",
        "Unsupported",
        (
            "The requested configuration is currently not supported. Please check the documentation for supported "
            "configurations."
        ),
        f"{_GITHUB}/eksctl-io/eksctl/issues/2547",
    )
    TEMPLATE = (
        "a group, even an empty one, whose launch template EC2 refuses, as for its architecture or key pair",
        "ValidationError",
        "You must use a valid fully-formed launch template. {reason}",
        f"{_GITHUB}/eksctl-io/eksctl/issues/1989",
    )
    TEMPLATE_INTERFACE = (
        "a group whose launch template has a network interface beside its security groups",
        "InvalidQueryParameter",
        "Invalid launch template: When a network interface is provided, the security groups must be a part of it.",
        f"{_GITHUB}/hashicorp/terraform-provider-aws/issues/4570",
    )
    TEMPLATE_VPC = (
        "a group whose launch template has a security group of another VPC",
        "ValidationError",
        (
            "One or more security groups in the launch template are not linked to the VPCs configured in the Auto "
            "Scaling group"
        ),
        f"{_GITHUB}/mludvig/aws-ethereum-miner/issues/12",
    )
    CONFIGURATION_KEY = (
        "a launch configuration with an unknown key pair",
        "ValidationError",
        "The key pair '{name}' does not exist",
        f"{_GITHUB}/magma/magma/issues/929",
    )
    DESIRED_CAPACITY = (
        "a desired capacity outside a group's minimum and maximum",
        "ValidationError",
        "Desired capacity:{desired} must be between the specified min size:{least} and max size:{most}",
        f"{_GITHUB}/banzaicloud/pipeline/issues/3017",
    )
    BOUNDS = (
        "a group's minimum above its maximum",
        "ValidationError",
        "Max bound, {most}, must be greater than or equal to min bound, {least}",
        f"{_AUTO_SCALING}/API_CreateAutoScalingGroup.html",
    )
    SCHEDULED_CAPACITY = (
        "a scheduled action with a desired capacity below its minimum",
        "ValidationError",
        "Desired capacity must be greater than or equal to min size",
        f"{_GITHUB}/buildkite/terraform-buildkite-elastic-ci-stack-for-aws/issues/139",
    )
    STILL_LAUNCHING = (
        "the termination of a group's member that is still launching, by Auto Scaling's API",
        "ScalingActivityInProgress",
        "Activity {activity} is in progress.",
        f"{_GITHUB}/LeanerCloud/AutoSpotting/issues/354",
    )
    HEARTBEAT = (
        "a lifecycle hook with a heartbeat outside 30 to 7200 seconds",
        "ValidationError",
        (
            "1 validation error detected: Value '{seconds}' at 'heartbeatTimeout' failed to satisfy constraint: "
            "Member must have value {comparison} than or equal to {limit}"
        ),
        f"{_AUTO_SCALING}/API_PutLifecycleHook.html",
    )
    RULE_DESCRIPTION = (
        "a security group rule whose description is too long or has a character such as an apostrophe",
        "InvalidParameterValue",
        f"Invalid rule description. {_CHARACTERS}",
        f"{_GITHUB}/aws-cloudformation/cfn-lint/issues/173",
    )
    GROUP_DESCRIPTION = (
        "a security group with such a description",
        "InvalidParameterValue",
        f"Invalid security group description. {_CHARACTERS}",
        "https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_CreateSecurityGroup.html",
    )
    BALANCER_ZONES = (
        "an application load balancer in one zone",
        "ValidationError",
        "At least two subnets in two different Availability Zones must be specified",
        f"{_GITHUB}/kasmtech/terraform/issues/5",
    )

    def __init__(self, request: str, code: str, message: str, source: str) -> None:
        self.request, self.code, self.message, self.source = request, code, message, source

    def error(self, **values: object) -> tuple[str, str]:
        """Return the code and the message, which are the arguments of each service's exception.

        >>> Refusal.CONFIGURATION_KEY.error(name="ops")
        ('ValidationError', "The key pair 'ops' does not exist")
        """
        return self.code, self.message.format(**values)
