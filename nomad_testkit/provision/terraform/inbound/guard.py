"""Find everything by which a plan may let strangers in. It judges the plan that is applied, after any narrowing."""

from collections.abc import Iterator, Sequence
from typing import Any

from nomad_testkit.provision.admission import open_groups, open_prefix_list
from nomad_testkit.provision.terraform.guards.later import Attribute, Opaque, sources
from nomad_testkit.provision.terraform.guards.resource_types import identities, is_any
from nomad_testkit.provision.terraform.inbound.files import Replacement
from nomad_testkit.provision.terraform.inbound.narrowing import shown_block
from nomad_testkit.provision.terraform.inbound.rules import GROUPS, SINGLE_RULE, PlannedInbound, block_arguments
from nomad_testkit.provision.terraform.planned import Planned
from nomad_testkit.targets.aws.network import described_subnets

Reasons = Iterator[tuple[Planned, str]]

_GROUPS_IN = (
    *("vpc_security_group_ids", "security_groups", "security_group_ids", "security_group_names"),
    *("network_interfaces.security_groups", "launch_specification.vpc_security_group_ids"),
)
"""The arguments by which resources of any type get security groups."""
_TEMPLATES_IN = (
    *("launch_configuration", "launch_template.id", "launch_template.name"),
    "mixed_instances_policy.launch_template.launch_template_specification.launch_template_id",
    "mixed_instances_policy.launch_template.launch_template_specification.launch_template_name",
    "mixed_instances_policy.launch_template.override.launch_template_specification.launch_template_id",
    "mixed_instances_policy.launch_template.override.launch_template_specification.launch_template_name",
    "launch_template_config.launch_template_specification.id",
    "launch_template_config.launch_template_specification.name",
    "launch_template_config.launch_template_specification.launch_template_id",
    "launch_template_config.launch_template_specification.launch_template_name",
)
_INTERFACES_IN = ("network_interface", "primary_network_interface", "network_interfaces")
_SUBNETS_IN = (
    *("subnet_id", "subnets", "vpc_zone_identifier", "network_interfaces.subnet_id", "subnet_mapping.subnet_id"),
    "launch_specification.subnet_id",
)
_LAUNCHES = "autoscaling_group instance spot_instance_request spot_fleet_request ec2_fleet"
_HAS_A_DEFAULT_GROUP = """
    instance spot_instance_request spot_fleet_request launch_template launch_configuration network_interface lb alb elb
"""
_HAS_BLOCKS = "vpc subnet default_vpc default_subnet vpc_ipv?_cidr_block_association"
_HAS_ADDRESSES = "eip instance spot_instance_request nat_gateway network_interface"
_ONE_ADDRESS = ("/32", "/128", "%s/32", "%s/128")


class InboundGuard:
    """Judges one plan; `replacements` are those of its copy."""

    def __init__(self, inbound: PlannedInbound, replacements: Sequence[Replacement]) -> None:
        self._inbound, self._ec2 = inbound, inbound.target.client("ec2")
        self._replaced = {(item.opening.resource.address, item.opening.block) for item in replacements}

    def reasons(self) -> Reasons:
        """Yield each resource that may admit strangers, with the reason. Raise boto3's errors."""
        for opening in self._inbound.openings():
            if not self._inbound.admission.admits(opening.block):
                yield opening.resource, f"it admits {shown_block(opening)}, and a run cannot narrow that"
        for resource in self._inbound.with_rules:
            yield from self._hidden_blocks(resource)
            yield from self._prefix_lists(resource)
        for resource in self._inbound.resources:
            if resource.type.startswith("aws_"):
                yield from self._attached_groups(resource)
            if is_any(resource.type, _LAUNCHES):
                yield from self._templates(resource)
            if is_any(resource.type, "lb alb elb") and not resource.after.get("internal"):
                yield from self._public_balancer(resource)

    def _hidden_blocks(self, resource: Planned) -> Reasons:
        for argument in block_arguments(resource.type):
            hidden = self._inbound.hidden(resource, _in_rules(resource, argument))
            if not all(self._is_admitted(resource, source) for source in hidden):
                yield resource, f"its {argument} is known only after the apply, and may admit anybody"

    def _is_admitted(self, resource: Planned, source: Any) -> bool:
        if isinstance(source, str):
            return self._inbound.admission.admits(source) or (resource.address, source) in self._replaced
        if isinstance(source, Attribute):
            return is_any(source.resource.type, _HAS_BLOCKS) and "cidr_block" in str(source.path[-1])
        if not isinstance(source, Opaque):
            return False
        text = "".join(part for part in source.parts if isinstance(part, str))
        addresses = list(sources([part for part in source.parts if not isinstance(part, str)]))
        return text in _ONE_ADDRESS and all(_is_of(address, _HAS_ADDRESSES) for address in addresses)

    def _prefix_lists(self, resource: Planned) -> Reasons:
        inbound, lists = self._inbound, "ec2_managed_prefix_list"
        path = _in_rules(resource, "prefix_list_id" if resource.type == SINGLE_RULE else "prefix_list_ids")
        for source in inbound.sources(resource, path):
            if own := self._named_by(source, lists):
                entries = [(owner, "entry.cidr") for owner in own]
                entries += [(entry, "cidr") for entry in inbound.of_type(f"aws_{lists}_entry")]
                for owner, argument in entries:
                    if not all(self._is_admitted(owner, block) for block in inbound.sources(owner, argument)):
                        yield resource, f"it admits a prefix list, to which {owner.block} may add public addresses"
            elif not isinstance(source, str):
                yield resource, "its prefix list is known only after the apply, and may admit anybody"
            elif why := open_prefix_list(self._ec2, source, inbound.admission):
                yield resource, f"it admits {why}"

    def _attached_groups(self, resource: Planned) -> Reasons:
        groups, admission = self._groups_of(resource), self._inbound.admission
        for source in groups:
            if self._named_by(source, "security_group default_security_group vpc"):
                continue
            if isinstance(source, str):
                filters = {"group-id" if source.startswith("sg-") else "group-name": [source]}
                yield from ((resource, why) for why in open_groups(self._ec2, filters, admission))
            else:
                yield resource, "its security group is known only after the apply, and may admit anybody"
        if not groups and self._gets_default_group(resource) and (vpcs := self._existing_vpcs()):
            for why in open_groups(self._ec2, {"group-name": ["default"], "vpc-id": vpcs}, admission):
                yield resource, f"it names no security group, and {why}"

    def _groups_of(self, resource: Planned) -> list[Any]:
        paths = ("security_group_id",) if resource.type == "aws_network_interface_sg_attachment" else _GROUPS_IN
        return [source for path in paths for source in self._inbound.sources(resource, path)]

    def _gets_default_group(self, resource: Planned) -> bool:
        if not is_any(resource.type, _HAS_A_DEFAULT_GROUP):
            return False
        if resource.after.get("load_balancer_type") in ("network", "gateway"):
            return False
        paths = (*_TEMPLATES_IN, *(f"{name}.network_interface_id" for name in _INTERFACES_IN))
        return not any(self._inbound.sources(resource, path) for path in paths)

    def _existing_vpcs(self) -> set[str]:
        """Return the default VPC, and those of the subnets that the plan names."""
        inbound = self._inbound
        named = [value for resource in inbound.resources for path in _SUBNETS_IN for value in resource.values(path)]
        ids = sorted({value for value in named if isinstance(value, str)})
        subnets = described_subnets(self._ec2, "subnet-id", ids) if ids else []
        return {facts["VpcId"] for facts in (*subnets, *inbound.described_vpcs(None))}

    def _templates(self, resource: Planned) -> Reasons:
        named = [source for path in _TEMPLATES_IN for source in self._inbound.sources(resource, path)]
        if not all(self._named_by(source, "launch_template launch_configuration") for source in named):
            yield resource, "it launches from an existing template, whose security groups are not in the plan"

    def _public_balancer(self, balancer: Planned) -> Reasons:
        """Judge one without security groups. Its targets admit its private addresses, and so whoever it admits."""
        if self._groups_of(balancer):
            return
        if balancer.type == "aws_elb":
            yield balancer, "it is public and names no security group, so AWS may create one that admits anybody"
        if balancer.after.get("load_balancer_type") == "network":
            for group in filter(_hides_clients, self._inbound.of_type("aws_lb_target_group", "aws_alb_target_group")):
                yield balancer, f"it is public and has no security group, and {group.block} hides who connects"

    def _named_by(self, source: Any, types: str) -> list[Planned]:
        """List the plan's resources of some types that an id or a name stands for."""
        if isinstance(source, Attribute):
            return [source.resource] if _is_of(source, types) else []
        candidates = [resource for resource in self._inbound.resources if is_any(resource.type, types)]
        if isinstance(source, Opaque):  # a name with a part that the apply computes
            return [item for item in candidates if source.parts and source in self._inbound.hidden(item, "name")]
        return [item for item in candidates if source in identities(item.after)]


def _in_rules(resource: Planned, argument: str) -> str:
    return f"ingress.{argument}" if resource.type in GROUPS else argument


def _is_of(source: Any, types: str) -> bool:
    return isinstance(source, Attribute) and source.resource.is_managed and is_any(source.resource.type, types)


def _hides_clients(group: Planned) -> bool:
    """Return whether a network load balancer connects to a target group from its own addresses.

    https://docs.aws.amazon.com/elasticloadbalancing/latest/network/edit-target-group-attributes.html
    """
    if str(group.after.get("protocol")).upper() not in ("TCP", "TLS"):
        return False
    preserves = group.after.get("preserve_client_ip")
    return str(preserves).lower() == "false" if preserves else group.after.get("target_type") == "ip"
