"""Tell a resource that AWS is about to release from one that stays in use, for which no sweep should wait."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from nomad_testkit.runs.tags import INSTANCE, SECURITY_GROUP, VOLUME
from nomad_testkit.sweep.deletion import ORDER
from nomad_testkit.sweep.ec2_kinds import ADDRESS, INTERFACE, SUBNET, Facts, described, state_of
from nomad_testkit.sweep.resources import KINDS, Resource, unless_missing
from nomad_testkit.targets.aws.errors import AWS_ERRORS

_FILTERS = {SECURITY_GROUP: "group-id", SUBNET: "subnet-id", INTERFACE: "network-interface-id"}


def blocked(client: Callable[[str], Any], in_use: Iterable[Resource]) -> Iterator[tuple[Resource, str]]:
    """Yield the resources that no wait frees, each with what holds it if that is known.

    Call it once everything else that could be deleted has been gone for a while.
    """
    waiting = False
    for resource in sorted(in_use, key=lambda resource: ORDER.index(resource.kind)):
        if resource.kind in (*_FILTERS, ADDRESS, VOLUME):
            try:
                holders = ", ".join(_holders(client, resource))
            except AWS_ERRORS:
                holders = ""
            if holders:
                yield resource, f"; it is used by {holders}"
            else:
                waiting = True
        elif resource.kind in KINDS:
            waiting = True
        elif not waiting:
            yield resource, ""


def _holders(client: Callable[[str], Any], resource: Resource) -> Iterator[str]:
    ec2 = client("ec2")
    if resource.kind == VOLUME:
        volumes = described(ec2, "volume", {}, VolumeIds=[resource.id])
        hosts = [one["InstanceId"] for volume in volumes for one in volume.get("Attachments", ())]
        yield from (f"instance {host}" for host in hosts if _lives(ec2, host))
        return
    if resource.kind == ADDRESS:
        addresses = described(ec2, "address", {}, AllocationIds=[resource.id])
        filters = [{_FILTERS[INTERFACE]: name} for one in addresses if (name := one.get("NetworkInterfaceId"))]
    else:
        filters = [{_FILTERS[resource.kind]: resource.id}]
    for interface in (facts for one in filters for facts in described(ec2, "network_interface", one)):
        if host := interface.get("Attachment", {}).get("InstanceId"):
            yield from [f"instance {host}"] if _lives(ec2, host) else ()
        elif unless_missing(partial(_has_owner, client, interface)):
            yield f"network interface {interface['NetworkInterfaceId']} {interface.get('Description', '')}".strip()
    if resource.kind == SECURITY_GROUP:
        for group in described(ec2, "security_group", {}):
            rules = [*group.get("IpPermissions", ()), *group.get("IpPermissionsEgress", ())]
            named = {pair.get("GroupId") for rule in rules for pair in rule.get("UserIdGroupPairs", ())}
            if resource.id in named - {group["GroupId"]}:
                yield f"a rule of security group {group['GroupId']}"


def _lives(ec2: Any, instance_id: str) -> bool:
    instances = unless_missing(partial(KINDS[INSTANCE].find, ec2, instance_id)) or ()
    return any(one["State"]["Name"] not in ("shutting-down", "terminated") for one in instances)


def _has_owner(client: Callable[[str], Any], interface: Facts) -> bool:
    """Return whether an interface stays; that of a deleted load balancer, gateway or endpoint lingers for minutes."""
    description = interface.get("Description", "")
    if found := re.fullmatch(r"ELB \w+/([^/]+)/\w+", description):
        return bool(client("elbv2").describe_load_balancers(Names=[found[1]]))
    if found := re.fullmatch(r"ELB (\S+)", description):
        return bool(client("elb").describe_load_balancers(LoadBalancerNames=[found[1]]))
    for prefix, noun, key in (("nat", "nat_gateway", "NatGatewayIds"), ("vpce", "vpc_endpoint", "VpcEndpointIds")):
        if found := re.search(rf"\b{prefix}-[0-9a-f]{{8,}}$", description):
            return any(state_of(one) != "deleting" for one in described(client("ec2"), noun, {}, **{key: [found[0]]}))
    return True
