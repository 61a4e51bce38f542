"""The ports of Consul, Nomad and SSH, and the security group rules that open them.

The ports are those of https://developer.hashicorp.com/consul/docs/install/ports and
https://developer.hashicorp.com/nomad/docs/install/production/requirements#ports-used.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any

from nomad_testkit.modules.cluster_tables import Fault
from nomad_testkit.modules.ports import CONSUL_HTTP, CONSUL_HTTPS, CONSUL_RPC, NOMAD_HTTP, NOMAD_RPC, Port
from nomad_testkit.modules.steps import Ref

MOST_RULES = 60
"""AWS's default limit for the inbound rules of a security group."""
CLUSTER_GROUPS = "<the cluster's security groups>"
"""Stands for their ids in a list of security groups, until they exist."""


@dataclass(frozen=True, kw_only=True)
class ConsulPorts:
    """The ports of a Consul server.

    As upstream, they include Serf WAN, which a single datacenter does not need, and CLI RPC, unused since Consul 0.8.
    """

    server_rpc_port: int = CONSUL_RPC
    cli_rpc_port: int = 8400
    serf_lan_port: int = 8301
    serf_wan_port: int = 8302
    http_api_port: int = CONSUL_HTTP
    https_api_port: int = CONSUL_HTTPS
    enable_https_port: bool = False
    dns_port: int = 8600

    @property
    def ports(self) -> tuple[Port, ...]:
        https = Port("tcp", self.https_api_port, "Consul HTTPS API")
        return (
            Port("tcp", self.server_rpc_port, "Consul server RPC"),
            Port("tcp", self.cli_rpc_port, "Consul CLI RPC"),
            Port("tcp", self.serf_wan_port, "Consul Serf WAN"),
            Port("udp", self.serf_wan_port, "Consul Serf WAN"),
            Port("tcp", self.http_api_port, "Consul HTTP API"),
            Port("tcp", self.dns_port, "Consul DNS"),
            Port("udp", self.dns_port, "Consul DNS"),
            *((https,) if self.enable_https_port else ()),
            *ConsulClientPorts(serf_lan_port=self.serf_lan_port).ports,
        )


@dataclass(frozen=True, kw_only=True)
class ConsulClientPorts:
    """The ports that every Consul agent needs."""

    serf_lan_port: int = 8301

    @property
    def ports(self) -> tuple[Port, ...]:
        return Port("tcp", self.serf_lan_port, "Consul Serf LAN"), Port("udp", self.serf_lan_port, "Consul Serf LAN")


@dataclass(frozen=True, kw_only=True)
class NomadPorts:
    """The ports of a Nomad agent; a client listens only on the first."""

    http_port: int = NOMAD_HTTP
    rpc_port: int = NOMAD_RPC
    serf_port: int = 4648

    @property
    def ports(self) -> tuple[Port, ...]:
        return (
            Port("tcp", self.http_port, "Nomad HTTP API"),
            Port("tcp", self.rpc_port, "Nomad RPC"),
            Port("tcp", self.serf_port, "Nomad Serf WAN"),
            Port("udp", self.serf_port, "Nomad Serf WAN"),
        )


def port_faults(module: Any) -> Iterator[Fault]:
    """Yield the port variables of a module that are no ports."""
    for item in fields(module):
        number = getattr(module, item.name)
        if item.name.endswith("_port") and not isinstance(number, bool) and not 0 < number < 65536:
            yield item.name, str(number), "a port from 1 to 65535"


def count_faults(module: Any, *kinds: str) -> Iterator[Fault]:
    """Yield the counts that differ from their lists: Terraform needs them, and here they are accepted."""
    for kind in kinds:
        count, ids = getattr(module, f"{kind}_count"), getattr(module, f"{kind}_ids")
        if count not in (0, len(ids)):
            yield f"{kind}_count", str(count), f"{len(ids)}, the length of {kind}_ids, or nothing"


def inbound_rules(
    ports: Iterable[Port], *, cidr_blocks: Sequence[str], security_groups: Sequence[str | Ref]
) -> list[dict[str, Any]]:
    """Return the IpPermissions that open each port to address blocks (IPv4 or IPv6) and to security groups.

    >>> rules = inbound_rules([Port("tcp", 22, "SSH")], cidr_blocks=["10.0.0.0/16"], security_groups=[])
    >>> rules[0]["IpRanges"]
    [{'CidrIp': '10.0.0.0/16', 'Description': 'SSH'}]
    """
    rules = []
    for port in dict.fromkeys(ports):
        last = port.last or port.number
        rule: dict[str, Any] = {"IpProtocol": port.protocol, "FromPort": port.number, "ToPort": last}
        rule |= _address_ranges(cidr_blocks, port.purpose)
        if groups := dict.fromkeys(security_groups):
            rule["UserIdGroupPairs"] = [{"GroupId": group, "Description": port.purpose} for group in groups]
        if len(rule) > 3:  # AWS refuses a rule without a source
            rules.append(rule)
    return rules


def fit_rule_quota(rules: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Merge rules into port ranges if a security group could not hold them all.

    Each source of each port counts as a rule (https://docs.aws.amazon.com/vpc/latest/userguide/amazon-vpc-limits.html).
    """
    if sum(len(sources) for rule in rules for sources in _sources(rule).values()) <= MOST_RULES:
        return rules
    return joined_rules(rules)


def joined_rules(rules: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Merge the rules of adjacent ports that have the same sources."""
    joined: list[dict[str, Any]] = []
    for rule in sorted(rules, key=lambda rule: (rule["IpProtocol"], rule["FromPort"])):
        last = joined[-1] if joined else None
        if (
            last is None
            or (last["IpProtocol"], last["ToPort"] + 1) != (rule["IpProtocol"], rule["FromPort"])
            or _sources(last) != _sources(rule)
        ):
            joined.append(rule)
            continue
        purposes = dict.fromkeys(text for part in (last, rule) for text in _purpose(part).split(", "))
        described: dict[str, Any] = {
            kind: [{**source, "Description": ", ".join(purposes)} for source in rule[kind]]
            for kind in _SOURCES
            if kind in rule
        }
        joined[-1] = {**last, "ToPort": rule["ToPort"], **described}
    return joined


_SOURCES = ("IpRanges", "Ipv6Ranges", "UserIdGroupPairs")


def _sources(rule: Mapping[str, Any]) -> dict[str, list[dict[str, Any]]]:
    return {
        kind: [{key: value for key, value in source.items() if key != "Description"} for source in rule[kind]]
        for kind in _SOURCES
        if kind in rule
    }


def _purpose(rule: Mapping[str, Any]) -> str:
    return next(str(source["Description"]) for kind in _SOURCES for source in rule.get(kind, ()))


def outbound_rules(cidr_blocks: Sequence[str]) -> list[dict[str, Any]]:
    """Return the IpPermissions that allow all traffic to address blocks."""
    return [{"IpProtocol": "-1", **_address_ranges(cidr_blocks, "outbound")}]


def _address_ranges(cidr_blocks: Sequence[str], description: str) -> dict[str, Any]:
    ranges: dict[str, Any] = {}
    for cidr in dict.fromkeys(cidr_blocks):
        key, field = ("Ipv6Ranges", "CidrIpv6") if ":" in cidr else ("IpRanges", "CidrIp")
        ranges.setdefault(key, []).append({field: cidr, "Description": description})
    return ranges
