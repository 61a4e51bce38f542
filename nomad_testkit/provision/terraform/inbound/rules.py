"""The inbound rules and the networks of a plan."""

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from nomad_testkit.cluster.narrowed_rules import ports_key
from nomad_testkit.ec2.vpc.security_groups import Rule
from nomad_testkit.provision.admission import PRIVATE_NETWORKS, Admission, vpc_blocks
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.guards.later import Attribute
from nomad_testkit.provision.terraform.guards.tracing import Tracer
from nomad_testkit.provision.terraform.planned import UNKNOWN, Planned, values_at
from nomad_testkit.targets.base import Target

GROUPS = ("aws_security_group", "aws_default_security_group")
SINGLE_RULE = "aws_vpc_security_group_ingress_rule"
"""The type whose resources have one block each."""
_RULE = "aws_security_group_rule"
_LISTS = ("cidr_blocks", "ipv6_cidr_blocks")
_NETWORKS = ("aws_vpc", "aws_vpc_ipv4_cidr_block_association")
_OWN_ADDRESSES = {
    "aws_eip": ("public_ip",),
    "aws_instance": ("public_ip", "ipv6_addresses"),
    "aws_nat_gateway": ("public_ip",),
    "aws_spot_instance_request": ("public_ip",),
    "aws_vpc": ("ipv6_cidr_block",),
    "aws_vpc_ipv6_cidr_block_association": ("ipv6_cidr_block",),
}
"""What AWS assigns to the run's resources. A first plan does not know these, but a later one has them as texts."""


def block_arguments(resource_type: str) -> tuple[str, ...]:
    """List the arguments of a rule that take blocks of addresses."""
    return ("cidr_ipv4", "cidr_ipv6") if resource_type == SINGLE_RULE else _LISTS


def rules_in(resource_type: str, values: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """List the arguments of each inbound rule in a resource's values, of a plan or of a state."""
    if resource_type in GROUPS:
        return [rule for rule in values.get("ingress") or () if rule]
    is_rule = resource_type == SINGLE_RULE or (resource_type == _RULE and values.get("type") != "egress")
    return [values] if is_rule else []


def ports_of(rule: Mapping[str, Any]) -> Rule:
    """Return the protocol and the ports among a rule's arguments."""
    return ports_key(rule.get("protocol") or rule.get("ip_protocol"), rule.get("from_port"), rule.get("to_port"))


@dataclass(frozen=True, eq=False)
class Opening:
    """One block of addresses that a planned rule admits."""

    resource: Planned
    argument: str
    block: str
    rule: Mapping[str, Any]
    """The known arguments of the rule."""


class PlannedInbound:
    """Reads one plan. Its members that ask the account raise boto3's errors."""

    def __init__(self, plan: Mapping[str, Any], root: Module, target: Target) -> None:
        self._tracer, self.target = Tracer(plan, root), target
        self.resources = [resource for resource in self._tracer.planned if resource.is_managed]

    def of_type(self, *types: str) -> list[Planned]:
        """List the managed resources of these types."""
        return [resource for resource in self.resources if resource.type in types]

    @cached_property
    def with_rules(self) -> list[Planned]:
        """The resources that may set inbound rules.

        A group that keeps its `ingress` sets none: it may only mirror the rules of other resources.
        """
        groups = [group for group in self.of_type(*GROUPS) if not group.keeps("ingress")]
        return [*groups, *(rule for rule in self.of_type(_RULE, SINGLE_RULE) if rules_in(rule.type, rule.after))]

    def openings(self) -> Iterator[Opening]:
        """Yield each block that the plan shows in an inbound rule."""
        for resource in self.with_rules:
            for rule in rules_in(resource.type, resource.after):
                for argument in block_arguments(resource.type):
                    yield from (Opening(resource, argument, block, rule) for block in values_at(rule, argument))

    def hidden(self, resource: Planned, path: str) -> list[Any]:
        """List what the parts of an argument that the plan does not show may be; nothing if the provider sets it."""
        if UNKNOWN not in resource.values(path):
            return []
        return [source for source in self._tracer.trace(resource, path).sources if source is not None]

    def sources(self, resource: Planned, path: str) -> list[Any]:
        """List everything that an argument may be: texts, and values that only the apply computes."""
        return [*(value for value in resource.values(path) if value is not UNKNOWN), *self.hidden(resource, path)]

    def group_of(self, resource: Planned) -> Hashable:
        """Return a value that is equal for all rules of one security group."""
        if resource.type in GROUPS:
            return frozenset([resource.after.get("id") or Attribute(resource, ("id",))])
        sources = self.sources(resource, "security_group_id")
        if all(isinstance(source, str | Attribute) for source in sources):
            return frozenset(sources)
        return resource

    def is_own_vpc(self, source: Any) -> bool:
        """Return whether a source of a `vpc_id` names a VPC that the run creates."""
        own = [vpc for vpc in self.of_type("aws_vpc") if not vpc.is_imported]
        if isinstance(source, Attribute):
            return source.resource in own
        return any(source == vpc.after.get("id") for vpc in own)

    @cached_property
    def admission(self) -> Admission:
        """Who may reach the plan's hosts."""
        own = [
            address
            for resource in self.of_type(*_OWN_ADDRESSES)
            for attribute in _OWN_ADDRESSES[resource.type]
            for address in values_at(resource.after, attribute)
        ]
        return Admission(self.target.inbound_cidrs, list(dict.fromkeys(self._networks())), own)

    def _networks(self) -> Iterator[str]:
        for network in self.of_type(*_NETWORKS):
            yield from values_at(network.after, "cidr_block") or PRIVATE_NETWORKS
        groups = self.of_type(*GROUPS)
        # None is the default VPC.
        vpcs = [source for group in groups for source in self.sources(group, "vpc_id") or [None]]
        foreign = [source for source in vpcs if not self.is_own_vpc(source)]
        if not groups or not all(isinstance(source, str | None) for source in foreign):
            yield from PRIVATE_NETWORKS
        for vpc_id in dict.fromkeys(source for source in foreign if isinstance(source, str | None)):
            found = self.described_vpcs(vpc_id)
            yield from vpc_blocks(found[0]) if found else PRIVATE_NETWORKS

    def described_vpcs(self, vpc_id: str | None) -> list[Mapping[str, Any]]:
        """Describe a VPC, or for None the default one; the list is empty if the target's region does not have it."""
        wanted = {"Name": "vpc-id", "Values": [vpc_id]} if vpc_id else {"Name": "is-default", "Values": ["true"]}
        return list(self.target.client("ec2").describe_vpcs(Filters=[wanted])["Vpcs"])
