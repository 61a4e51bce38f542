"""A template that may be built in an AWS account."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.amis.packer import guard
from nomad_testkit.amis.packer.guard import AMI_BUILDERS, WITHHELD, Refusal
from nomad_testkit.amis.packer.inbound import BuildInbound
from nomad_testkit.amis.packer.outline import Build, Outline
from nomad_testkit.amis.packer.placement import Placement, placement
from nomad_testkit.amis.packer.private_copy import Changes, private_copy
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.errors import DeployError
from nomad_testkit.hcl.blocks import UNKNOWN
from nomad_testkit.runs.tags import RUN_TAG, tag_list
from nomad_testkit.targets.aws.errors import aws_errors_as, unless_missing
from nomad_testkit.targets.aws.patience import patiently
from nomad_testkit.targets.aws.target import AwsTarget
from nomad_testkit.targets.base import Target, default_network

_NO_RUN = "nt-00000000-000000"
FIRST_THAT_TAGS = (1, 8)
"""From this version on, Packer's plugin puts run_tags on the group as it creates it."""
_OWN = ("security_group_id", "security_group_ids", "security_group_filter")


@dataclass(frozen=True)
class Checked:
    """What a run needs to know to build a template that has passed the guard."""

    outline: Outline
    target: Target
    allowed: Collection[str]
    groups: Mapping[str, Group]
    withheld: tuple[str, ...]
    """The consents that would keep the settings which the copy leaves out."""
    regions: tuple[str, ...]
    """Where Packer will copy the AMI, as far as the template tells."""
    built_in: Collection[str] = ()
    """The required plugins for which Packer's built-in ones stand in."""
    ansible_user: str = ""
    placements: Mapping[int, Placement] = field(default_factory=dict)
    """By its index in the outline, the network of each build that names none."""
    inbound: BuildInbound = field(default_factory=BuildInbound)

    @classmethod
    def of(
        cls,
        outline: Outline,
        template: Template,
        version: tuple[int, ...],
        target: Target,
        allowed: Collection[str],
        *,
        allow_anywhere: bool = False,
    ) -> Checked:
        """Judge a template with its values. Raise UsageError with all refusals."""
        values = outline.values(template)
        builds = [build for build in outline.builds if build.may_match(template.only)]
        found = list(guard.refusals(outline, builds, values, region=target.region, endpoint_url=target.endpoint_url))
        groups: dict[str, Group] = {}
        # With consent to other credentials, a group of this account may be of no use.
        own = [one for one in builds if not any(key in allowed and key in one.keys() for key in guard.ACCESS)]  # noqa: SIM118
        placements = _placements(outline, own, values, target)
        networks = {index: placed.settings for index, placed in placements.items()}
        inbound = BuildInbound.of(outline, template.only, values, target, networks)
        if not allow_anywhere:
            found += inbound.refusals
        for build in own if version < FIRST_THAT_TAGS else ():
            index = next(index for index, other in enumerate(outline.builds) if other is build)
            group = group_for(build, values, inbound.blocks[index]) if build.type == guard.EBS else None
            if isinstance(group, Refusal):
                found.append(group)
            elif group:
                placed = placements.get(index)
                groups[build.names[0]] = replace(group, vpc_id=placed.settings["vpc_id"]) if placed else group
        guard.refuse(template.path, found, allowed)
        keys = {key for build in builds if build.type in AMI_BUILDERS for key in build.keys()}  # noqa: SIM118
        withheld = {WITHHELD[key] for key in keys & WITHHELD.keys()} - {*allowed}
        regions = {name for build in builds for name in values.texts(build.value("ami_regions"))} - {UNKNOWN}
        checked = cls(outline, target, allowed, groups, tuple(sorted(withheld)), tuple(sorted(regions)))
        return replace(checked, placements=placements, inbound=inbound)

    @property
    def substitutions(self) -> Sequence[str]:
        """The lines about what the copy narrows."""
        return self.inbound.substitutions

    @contextmanager
    def copy(self, template: Template, tags: Mapping[str, str] | None = None) -> Iterator[Template]:
        """Yield the copy for the run of these tags; without tags, one to validate, for which nothing is created."""
        run_id, target = tags[RUN_TAG] if tags else _NO_RUN, self.target
        with ExitStack() as stack:
            groups = {
                build: stack.enter_context(created(group, f"packer-{number}-{run_id}", tags, target))
                for number, (build, group) in enumerate(self.groups.items(), 1)
                if tags
            }
            tags = tags or {RUN_TAG: run_id}
            changes = Changes(
                run_id, tags, target.region, target.endpoint_url, self.allowed, groups, self.built_in, self.ansible_user
            )
            networks = {index: one.settings for index, one in self.placements.items()}
            changes = replace(changes, networks=networks, inbound=self.inbound)
            yield replace(template, path=stack.enter_context(private_copy(self.outline.argument, changes)))


def _placements(outline: Outline, builds: Sequence[Build], values: Values, target: Target) -> dict[int, Placement]:
    """Place those of these builds that launch an instance. Raise DeployError."""
    if not isinstance(target, AwsTarget):
        return {}
    launching = [build for build in builds if build.type in AMI_BUILDERS and build.type != "amazon-chroot"]
    with aws_errors_as(DeployError, "the network for the build could not be chosen"):
        return {
            index: found
            for index, build in enumerate(outline.builds)
            if any(build is one for one in launching) and (found := placement(build, values, target))
        }


@dataclass(frozen=True, slots=True)
class Group:
    """What a build needs of its temporary group."""

    vpc_id: str
    subnet_id: str
    port: int
    cidrs: tuple[str, ...]


def group_for(build: Build, values: Values, cidrs: Sequence[str]) -> Group | Refusal | None:
    """Return the group that a build needs, or a refusal if only Packer can tell; None if it has an existing one."""

    def texts(key: str) -> list[str]:
        return values.texts(build.value(key))

    if any(map(texts, _OWN)):
        return None
    vpc, subnet, port = map(texts, ("vpc_id", "subnet_id", "ssh_port"))
    is_found = not (vpc or subnet) and (texts("vpc_filter") or texts("subnet_filter"))
    is_ssh = texts("communicator") in ([], ["ssh"], ["none"]) and all(map(str.isdecimal, port))
    if is_found or not is_ssh or UNKNOWN in (vpc or subnet):
        return Refusal(
            build.blocks[0].place,
            "this Packer does not tag its temporary security group, and the VPC or port for a replacement is "
            "computed; use Packer 1.8 or newer, or set security_group_id",
            "untagged-security-group",
        )
    return Group("".join(vpc), "".join(subnet), int(port[0]) if port else 22, tuple(cidrs))


@contextmanager
def created(group: Group, name: str, tags: Mapping[str, str], target: Target) -> Iterator[str]:
    """Yield the id of a new group, and delete it; if the block fails, the teardown does. Raise DeployError."""
    ec2 = target.client("ec2")
    with aws_errors_as(DeployError, f"the security group {name} cannot be created"):
        made: str = ec2.create_security_group(
            GroupName=name,
            Description="For Packer, by nomad_testkit",
            VpcId=_vpc(ec2, group),
            TagSpecifications=[{"ResourceType": "security-group", "Tags": tag_list(tags)}],
        )["GroupId"]
        ranges = [{"CidrIp": cidr} for cidr in group.cidrs]
        rule = {"IpProtocol": "tcp", "FromPort": group.port, "ToPort": group.port, "IpRanges": ranges}
        patiently(lambda: ec2.authorize_security_group_ingress(GroupId=made, IpPermissions=[rule]))
    yield made
    # Now, because the run of an AMI that is kept has no teardown.
    with aws_errors_as(DeployError, f"the security group {name} cannot be deleted"):
        patiently(lambda: unless_missing(lambda: ec2.delete_security_group(GroupId=made)))


def _vpc(ec2: Any, group: Group) -> str:
    if group.subnet_id and not group.vpc_id:
        return str(ec2.describe_subnets(SubnetIds=[group.subnet_id])["Subnets"][0]["VpcId"])
    return group.vpc_id or default_network(ec2).vpc_id
