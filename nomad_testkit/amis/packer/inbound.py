"""Keep the internet from a build instance in an account: Packer's own default is to admit 0.0.0.0/0."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.amis.packer.guard import Refusal
from nomad_testkit.amis.packer.outline import Build, Outline
from nomad_testkit.amis.packer.placement import PUBLIC, has_own_way
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.errors import DeployError
from nomad_testkit.hcl.blocks import UNKNOWN
from nomad_testkit.provision.admission import (
    ALLOW_ANYWHERE,
    PRIVATE_NETWORKS,
    REMEDY,
    Admission,
    open_groups,
    substitution,
    vpc_blocks,
)
from nomad_testkit.targets.aws.errors import aws_errors_as
from nomad_testkit.targets.aws.network import described_subnets
from nomad_testkit.targets.base import Target

CIDRS = "temporary_security_group_source_cidrs"
_OF_SOURCES = (CIDRS, "temporary_security_group_source_cidr", "temporary_security_group_source_public_ip")
_NETWORK = ("vpc_id", "vpc_filter", "subnet_id", "subnet_filter")
_GROUP_FILTER = "security_group_filter"


@dataclass
class BuildInbound:
    """Who may reach the instances of a template's builds."""

    machine: Sequence[str] = ()
    """The blocks for the builds that are not chosen, in case that is a wrong guess."""
    blocks: dict[int, list[str]] = field(default_factory=dict)
    """By the index of each build that launches one, the blocks of its temporary security group."""
    substitutions: list[str] = field(default_factory=list)
    refusals: list[Refusal] = field(default_factory=list)
    """What a copy cannot narrow."""

    @classmethod
    def of(
        cls, outline: Outline, only: str, values: Values, target: Target, networks: Mapping[int, Mapping[str, str]]
    ) -> BuildInbound:
        """Judge the builds that -only may select; `networks` are their placements' settings. Raise DeployError."""
        found = cls(target.inbound_cidrs)
        for line in outline.unread:
            what = f"a run cannot read this, so SSH may be open to the internet; to accept that, give {ALLOW_ANYWHERE}"
            found.refusals.append(Refusal(line.partition(": ")[0], what))
        with aws_errors_as(DeployError, "the network of the build cannot be read"):
            for index, build in enumerate(outline.builds):
                if _launches(build) and build.may_match(only):
                    found._add(index, _Reader(build, values, target, networks.get(index, {})))
        return found

    def _add(self, index: int, build: _Reader) -> None:
        admission = Admission(build.target.inbound_cidrs, build.private_sources())
        written = build.texts(CIDRS)
        blocks = [part for block in written for part in _narrowed(block, admission)]
        self.blocks[index] = list(dict.fromkeys(blocks or [*admission.networks, *admission.machine]))
        if build.has_groups():
            self.refusals += [Refusal(build.place, f"{why}; {REMEDY}") for why in build.open_groups(admission)]
        elif wide := [block for block in written or [build.default()] if not admission.admits(block)]:
            shown = ["computed blocks" if block == UNKNOWN else block for block in wide]
            self.substitutions.append(substitution(shown, self.blocks[index], f"the build {build.name}"))

    def by_source(self, outline: Outline) -> Iterator[tuple[Build, list[str]]]:
        """Yield each build with the blocks of its source, which other builds may share."""
        for build in filter(_launches, outline.builds):
            sharing = [index for index, other in enumerate(outline.builds) if other.blocks[0] is build.blocks[0]]
            blocks = [block for index in sharing for block in self.blocks.get(index, ())]
            yield build, list(dict.fromkeys(blocks or self.machine))

    def write(self, outline: Outline) -> None:
        """Put literal blocks in place of whatever a template says, so that no other evaluation of it can widen them."""
        done: set[int] = set()
        for build, blocks in self.by_source(outline):
            for block in (block for block in build.blocks if id(block) not in done):
                done.add(id(block))
                for key in [key for key in block.keys() if key.lower() in _OF_SOURCES]:  # noqa: SIM118
                    block.source.remove(key)
                if block is build.blocks[0]:
                    block.source.add(CIDRS, blocks)


def _launches(build: Build) -> bool:
    return build.type.startswith("amazon-") and build.type != "amazon-chroot"


def _narrowed(block: str, admission: Admission) -> list[str]:
    if admission.admits(block):
        return [block]
    return admission.parts_of("0.0.0.0/0" if block == UNKNOWN else block)


@dataclass(frozen=True)
class _Reader:
    """Reads the network of one build. Its methods raise boto3's errors."""

    build: Build
    values: Values
    target: Target
    placed: Mapping[str, str]

    @property
    def name(self) -> str:
        return self.build.names[0]

    @property
    def place(self) -> str:
        return self.build.blocks[0].place

    def texts(self, key: str) -> list[str]:
        return [self.placed[key]] if key in self.placed else self.values.texts(self.build.value(key))

    def default(self) -> str:
        """Return the block that Packer admits if the template names none."""
        return self.target.inbound_cidrs[0] if self.texts(_OF_SOURCES[2]) else "0.0.0.0/0"

    def private_sources(self) -> list[str]:
        """List the blocks of the VPC if Packer may connect to a private address, as through a bastion."""
        is_direct = not has_own_way(self.build, self.values)
        address = self.placed.get(PUBLIC) or self.values.text(self.build.value(PUBLIC))
        is_unset = self.build.value(PUBLIC) is None and PUBLIC not in self.placed
        if is_direct and (address == "true" or (is_unset and not any(map(self.texts, _NETWORK)))):
            return []
        if not (self.texts("subnet_id") or self.texts("vpc_id")):
            return list(PRIVATE_NETWORKS)
        ec2, ids = self.target.client("ec2"), self.texts("subnet_id")
        subnets = described_subnets(ec2, "subnet-id", ids) if ids else []
        if is_direct and is_unset and any(subnet.get("MapPublicIpOnLaunch") for subnet in subnets):
            return []
        vpc_ids = [subnet["VpcId"] for subnet in subnets] or self.texts("vpc_id")
        vpcs = ec2.describe_vpcs(Filters=[{"Name": "vpc-id", "Values": vpc_ids}])["Vpcs"] if vpc_ids else []
        return [block for vpc in vpcs for block in vpc_blocks(vpc) if ":" not in block] or list(PRIVATE_NETWORKS)

    def _group_ids(self) -> list[str]:
        return [*self.texts("security_group_id"), *self.texts("security_group_ids")]

    def has_groups(self) -> bool:
        """Return whether it names existing security groups, so that Packer creates none."""
        return bool(self._group_ids() or self.texts(_GROUP_FILTER))

    def open_groups(self, admission: Admission) -> Iterator[str]:
        """Yield why its existing security groups may admit strangers."""
        lookups: list[Mapping[str, Any]] = [{"group-id": name} for name in self._group_ids()] or [self._group_filters()]
        for filters in lookups:
            texts = {name: self.values.text(value) for name, value in filters.items()}
            if not texts or None in texts.values():
                yield "only Packer can compute its security group, which may admit anybody"
            else:
                wanted = {name: [str(text)] for name, text in texts.items()}
                yield from open_groups(self.target.client("ec2"), wanted, admission)

    def _group_filters(self) -> Mapping[str, Any]:
        """Return the filters of its lookup; nothing if they are computed. Fewer filters only find more groups."""
        lookups = [lookup for block in self.build.blocks for lookup in block.nested(_GROUP_FILTER)]
        filters = self.values.referred(lookups[0].value("filters")) if len(lookups) == 1 else None
        return filters if isinstance(filters, dict) else {}
