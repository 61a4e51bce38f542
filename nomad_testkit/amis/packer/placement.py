"""Give a build in an account the network that the preflight has checked, unless its template names one."""

from collections.abc import Mapping
from dataclasses import dataclass

from nomad_testkit.amis.packer.inputs import INSTANCE_TYPES
from nomad_testkit.amis.packer.outline import Build
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.errors import DeployError
from nomad_testkit.hcl.blocks import UNKNOWN
from nomad_testkit.targets.aws.routes import Reach
from nomad_testkit.targets.aws.target import AwsTarget
from nomad_testkit.targets.base import default_network, offering
from nomad_testkit.targets.network import Network

PUBLIC = "associate_public_ip_address"
_ZONE = "availability_zone"
_DETOURS = ("ssh_bastion_host", "ssh_proxy_host")


@dataclass(frozen=True)
class Placement:
    """Where a build launches its instance."""

    settings: Mapping[str, str]
    """What the copy of the template sets."""
    lines: tuple[str, ...]
    """What the user should know before the launch."""


def placement(build: Build, values: Values, target: AwsTarget) -> Placement | None:
    """Return a subnet of the target for a build; None if it has a network of its own. Raise boto3's errors."""

    def texts(key: str) -> list[str]:
        return values.texts(build.value(key))

    if any(map(texts, ("subnet_id", "subnet_filter", "vpc_filter", "security_group_filter"))):
        return None
    ec2 = target.client("ec2")
    is_direct = not has_own_way(build, values)
    address = values.of(build.value(PUBLIC))
    network = target.network(public=is_direct and address not in (False, "false"))
    # A security group belongs to one VPC.
    vpcs = {*texts("vpc_id"), *_vpcs_of([*texts("security_group_id"), *texts("security_group_ids")], target)}
    if vpcs - {network.vpc_id}:
        return None

    types = [name for name in (*texts("instance_type"), *texts("spot_instance_types")[:1]) if name != UNKNOWN]
    network, lines = offering(ec2, network, types or [INSTANCE_TYPES["x86_64"]]), []
    is_unreachable = is_direct and target.reach(network.subnets[0]).is_closed
    if is_unreachable and target.has_jump_host and not vpcs and (default := _default(target)):
        lines.append(f"{network.vpc_id} has no public subnet, and Packer does not use the jump host")
        network, is_unreachable = offering(ec2, default, types), False
    subnet = next((one for one in network.subnets if [one.availability_zone] == texts(_ZONE)), network.subnets[0])
    lines.append(f"the build uses {subnet.subnet_id} of {network.vpc_id} in {subnet.availability_zone}")
    settings = {"vpc_id": network.vpc_id, "subnet_id": subnet.subnet_id, _ZONE: subnet.availability_zone}
    if texts(_ZONE) not in ([], [subnet.availability_zone]):
        lines[-1] += f", since no subnet fits the template's {_ZONE}"

    if target.reach(subnet) is Reach.PRIVATE:
        settings[PUBLIC] = "false"  # Packer would wait for SSH at that address
    elif address in (None, ""):
        settings[PUBLIC] = "true"  # as in a default VPC
    if is_unreachable:
        lines.append(
            f"{subnet.subnet_id} is not public, so Packer may wait for SSH in vain: set ssh_bastion_host in the "
            "template, or choose a VPC with a route to an internet gateway (--nomad-aws-vpc)"
        )
    return Placement(settings, tuple(lines))


def has_own_way(build: Build, values: Values) -> bool:
    """Return whether Packer connects through another host, or to another address than the public one."""
    interface = values.texts(build.value("ssh_interface"))
    has_detour = any(values.texts(build.value(key)) for key in _DETOURS)
    return has_detour or bool(interface and not interface[0].startswith("public_"))


def _vpcs_of(groups: list[str], target: AwsTarget) -> set[str]:
    if not groups or UNKNOWN in groups:
        return set(groups)
    found = target.client("ec2").describe_security_groups(Filters=[{"Name": "group-id", "Values": groups}])
    return {group["VpcId"] for group in found["SecurityGroups"]}


def _default(target: AwsTarget) -> Network | None:
    """Return the default VPC; None if a build cannot use it."""
    try:
        return default_network(target.client("ec2"))
    except DeployError:
        return None
