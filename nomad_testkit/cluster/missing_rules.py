"""What security groups and network ACLs keep a run's agents from reaching each other.

The ports that agents need:
https://developer.hashicorp.com/nomad/docs/install/production/requirements#ports-used and
https://developer.hashicorp.com/consul/docs/install/ports.
"""

import ipaddress
import logging
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from nomad_testkit.agents.access import SHELL
from nomad_testkit.agents.agent import RPC_PORTS, Agent
from nomad_testkit.ec2.vpc.security_groups import Rule, rule_of
from nomad_testkit.ec2.vpc.subnets import AclEntry
from nomad_testkit.examples.roles import Roles
from nomad_testkit.modules import ports
from nomad_testkit.modules.ports import Port
from nomad_testkit.runs.tags import RUN_TAG, checked_run_id
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.base import find_instances, group_of

logger = logging.getLogger(__name__)

NOMAD_HTTP, NOMAD_RPC = Port("tcp", ports.NOMAD_HTTP, "Nomad HTTP API"), Port("tcp", ports.NOMAD_RPC, "Nomad RPC")
NOMAD_SERF = Port("tcp", 4648, "Nomad Serf")
CONSUL_RPC, CONSUL_HTTP = (
    Port("tcp", ports.CONSUL_RPC, "Consul server RPC"),
    Port("tcp", ports.CONSUL_HTTP, "Consul HTTP API"),
)
CONSUL_HTTPS = Port("tcp", ports.CONSUL_HTTPS, "Consul HTTPS API")
CONSUL_SERF = Port("tcp", 8301, "Consul Serf LAN"), Port("udp", 8301, "Consul Serf LAN")


@dataclass(frozen=True, slots=True)
class Party:
    """A sender or receiver: an instance of one of the example's groups, or this machine, without security groups."""

    name: str
    address: str
    security_groups: tuple[str, ...] = ()
    subnet_id: str = ""

    @classmethod
    def of(cls, name: str, address: str, facts: Mapping[str, Any]) -> Party:
        """Return an instance as a party; `facts` are what DescribeInstances says."""
        groups = tuple(group["GroupId"] for group in facts.get("SecurityGroups", ()))
        return cls(name, address, groups, facts.get("SubnetId", ""))

    def is_named_by(self, rule: Rule) -> bool:
        """Return whether a rule has the party's address, or one of its groups."""
        if rule.cidr:
            return ipaddress.ip_address(self.address) in ipaddress.ip_network(rule.cidr, strict=False)
        return rule.group in self.security_groups


_REPLIES = (32768, 60999)
"""The first and last port to which Linux gets replies (ip_local_port_range in the kernel's ip-sysctl)."""


def missing_rules(
    client: Callable[[str], Any],
    run_id: str,
    roles: Roles,
    *,
    machine_cidrs: Sequence[str] = (),
    https: bool = False,
    unused: Container[int] = (),
) -> list[str]:
    """Describe each connection between a run's agents that is not allowed, one line for each port and pair of groups.

    It is part of error messages, and so never raises: if the API refuses, the list is empty. `unused` are the
    default ports that this cluster does without.
    """
    ec2 = client("ec2")
    filters = {f"tag:{RUN_TAG}": [checked_run_id(run_id)], "instance-state-name": ["pending", "running"]}
    try:
        parties = [
            Party.of(group_of(facts), facts["PrivateIpAddress"], facts)
            for facts in find_instances(ec2, filters).values()
        ]
        groups = security_groups(ec2, parties)
    except AWS_ERRORS as error:
        logger.warning("the security groups of %s: %s", run_id, describe_error(error))
        return []
    try:
        acls = network_acls(ec2, parties)
    except AWS_ERRORS as error:  # a policy of one's own may lack this permission
        logger.warning("the network ACLs of %s: %s", run_id, describe_error(error))
        acls = {}
    machine = [Party("this machine", str(ipaddress.ip_network(cidr)[0])) for cidr in machine_cidrs if ":" not in cidr]
    return list(
        dict.fromkeys(
            f"{sender.name} cannot reach {receiver.name} on {port.protocol} {port.number} ({port.purpose}): {reason}"
            for senders, receivers, port in _ways(parties, roles, machine, https=https)
            if port.number not in unused
            for sender in senders
            for receiver in receivers
            if sender != receiver
            and (reason := missing_rule(groups, sender, receiver, port) or dropped_by(acls, sender, receiver, port))
        )
    )


def unused_ports(agents: Iterable[Agent]) -> set[int]:
    """List the default ports that agents have moved, or that this machine reaches through SSH."""
    unused = set()
    for agent in agents:
        api = {NOMAD_HTTP.number} if agent.name == "nomad" else {CONSUL_HTTP.number, CONSUL_HTTPS.number}
        own = {agent.http_port, agent.https_port} - {0}
        if agent.server and (agent.route == SHELL or (own and not own & api)):
            unused |= api
        if agent.rpc_address and not agent.rpc_address.endswith(f":{RPC_PORTS[agent.name]}"):
            unused.add(RPC_PORTS[agent.name])
    return unused


def _ways(
    parties: Sequence[Party], roles: Roles, machine: Sequence[Party], *, https: bool
) -> Iterable[tuple[Sequence[Party], Sequence[Party], Port]]:
    consul = [party for party in parties if party.name in roles.consul_servers]
    servers = [party for party in parties if party.name in roles.nomad_servers]
    clients = [party for party in parties if party.name in roles.nomad_clients]
    yield clients, servers, NOMAD_RPC
    yield servers, servers, NOMAD_RPC
    yield servers, servers, NOMAD_SERF
    yield parties, consul, CONSUL_RPC
    for port in CONSUL_SERF if consul else ():
        yield parties, parties, port
    yield machine, servers, NOMAD_HTTP
    yield machine, consul, CONSUL_HTTPS if https else CONSUL_HTTP


def missing_rule(groups: Mapping[str, Mapping[str, Any]], sender: Party, receiver: Party, port: Port) -> str | None:
    """Describe the security group rule that one host lacks to reach a port of another; None if it lacks none."""
    for own, is_inbound, way, other in (
        (receiver, True, "inbound rule of {} lets them in", sender),
        (sender, False, "outbound rule of {} lets them out", receiver),
    ):
        if not allows(groups, own, other, port, is_inbound=is_inbound):
            names = " or ".join(f"{group} ({groups[group]['GroupName']})" for group in own.security_groups)
            return f"no {way.format(names)}"
    return None


def allows(groups: Mapping[str, Mapping[str, Any]], own: Party, other: Party, port: Port, *, is_inbound: bool) -> bool:
    """Return whether a party's security groups, if it has any, allow a connection from or to another party."""
    for group in own.security_groups:
        for rule in group_rules(groups.get(group, {}), is_inbound=is_inbound):
            is_prefix_list = (rule.group or "").startswith("pl-")  # its contents are unknown here
            if rule.covers(port.protocol, port.number) and (is_prefix_list or other.is_named_by(rule)):
                return True
    return not own.security_groups


def group_rules(group: Mapping[str, Any], *, is_inbound: bool) -> Iterator[Rule]:
    """Yield a rule for each peer of a described security group. The id of a prefix list is the rule's `group`."""
    for one in group.get("IpPermissions" if is_inbound else "IpPermissionsEgress", ()):
        span = one["IpProtocol"], one.get("FromPort"), one.get("ToPort")
        yield from (rule_of(*span, cidr=peer["CidrIp"]) for peer in one.get("IpRanges", ()))
        yield from (rule_of(*span, cidr=peer["CidrIpv6"]) for peer in one.get("Ipv6Ranges", ()))
        yield from (rule_of(*span, group=peer.get("GroupId")) for peer in one.get("UserIdGroupPairs", ()))
        yield from (rule_of(*span, group=peer["PrefixListId"]) for peer in one.get("PrefixListIds", ()))


def acl_entries(acl: Mapping[str, Any], *, is_inbound: bool) -> Iterator[AclEntry]:
    """Yield the entries of a described network ACL, in the order in which they apply."""
    for one in sorted(acl.get("Entries", ()), key=lambda one: one["RuleNumber"]):
        if one["Egress"] != is_inbound:
            span, block = one.get("PortRange") or {}, one.get("CidrBlock") or one.get("Ipv6CidrBlock")
            rule = rule_of(one["Protocol"], span.get("From"), span.get("To"), block)
            yield AclEntry(rule, one["RuleAction"] == "allow", one["RuleNumber"])


def security_groups(ec2: Any, parties: Iterable[Party]) -> dict[str, Mapping[str, Any]]:
    """Return the security groups of all parties, by their ids. Raises AWS_ERRORS."""
    ids = sorted({group for party in parties for group in party.security_groups})
    groups = ec2.describe_security_groups(GroupIds=ids)["SecurityGroups"] if ids else []
    return {group["GroupId"]: group for group in groups}


def network_acls(ec2: Any, parties: Iterable[Party]) -> dict[str, Mapping[str, Any]]:
    """Return the network ACL of each party's subnet, by the subnet's id. Raises AWS_ERRORS."""
    subnets = sorted({party.subnet_id for party in parties if party.subnet_id})
    if not subnets:
        return {}
    filters = [{"Name": "association.subnet-id", "Values": subnets}]
    acls = ec2.describe_network_acls(Filters=filters)["NetworkAcls"]
    return {association["SubnetId"]: acl for acl in acls for association in acl["Associations"]}


def dropped_by(acls: Mapping[str, Mapping[str, Any]], sender: Party, receiver: Party, port: Port) -> str | None:
    """Describe the network ACL rule that drops a connection or the replies to it; None if both pass.

    Within a subnet ACLs do not filter. They do not know connections, so replies need rules too:
    https://docs.aws.amazon.com/vpc/latest/userguide/vpc-network-acls.html. Those of UDP are not looked for, because the
    agents' gossip has none: each sends to the other's own port.
    """
    if sender.subnet_id == receiver.subnet_id:
        return None
    replies = _REPLIES if port.protocol == "tcp" else ()
    for own, other, egress, numbers, what in (
        (sender, receiver, True, (port.number,), ""),
        (receiver, sender, False, (port.number,), ""),
        (receiver, sender, True, replies, "replies on "),
        (sender, receiver, False, replies, "replies on "),
    ):
        acl = acls.get(own.subnet_id, {})
        entries = [one for one in acl_entries(acl, is_inbound=not egress) if other.is_named_by(one.rule)]
        for number in numbers:
            first = next((one for one in entries if one.rule.covers(port.protocol, number)), None)
            if first and not first.allows:
                name = "*" if first.number == _LAST_RULE else first.number
                way = f"out to {other.name}" if egress else f"in from {other.name}"
                return f"rule {name} of {acl['NetworkAclId']} drops {what}{port.protocol} {number} {way}"
    return None


_LAST_RULE = 32767
"""The rule that denies what no other matches; AWS' console calls it ``*``."""
