"""VPCs, network ACLs and routes to the internet as nftables rules.

As on AWS (https://docs.aws.amazon.com/vpc/latest/userguide/vpc-network-acls.html), a network ACL filters each packet
that enters or leaves its subnet, replies too. Traffic within a subnet, metadata and DNS are never filtered.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from nomad_testkit.ec2.vpc.network import API_ADDRESS, HOST_LINKS, INTERNET_LINK, RESOLVER_ADDRESSES
from nomad_testkit.ec2.vpc.nftables import address_set, chain, identifier
from nomad_testkit.ec2.vpc.security_groups import Rule, conditions

_UNREACHABLE = "reject with icmp net-unreachable"


@dataclass(frozen=True, slots=True)
class AclEntry:
    """One rule of a network ACL, for a block of addresses."""

    rule: Rule
    allows: bool
    number: int = 0


@dataclass(frozen=True, slots=True)
class SubnetAcl:
    """The hosts of a subnet, and its network ACL. The first entry that matches decides; without one, nothing passes."""

    hosts: frozenset[str]
    inbound: tuple[AclEntry, ...]
    outbound: tuple[AclEntry, ...]


@dataclass(frozen=True, slots=True)
class Subnets:
    """The hosts that are separated, by their private addresses. The default value separates none."""

    vpcs: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The hosts of each VPC, if several have hosts."""
    acls: Mapping[str, SubnetAcl] = field(default_factory=dict)
    """The subnets whose network ACLs do not allow everything."""
    closed: frozenset[str] = frozenset()
    """The hosts without a route to the internet."""
    resolvers: frozenset[str] = frozenset()
    """The further addresses at which hosts expect the resolver."""

    def ruleset(self) -> str:
        """Return nftables rules that replace all earlier ones in one transaction."""
        api = f"ip daddr {API_ADDRESS} tcp dport {{ 80, 443 }} ", f"ip saddr {API_ADDRESS} tcp sport {{ 80, 443 }} "
        out, into = list(self._crossings("out", "saddr", "daddr")), list(self._crossings("into", "daddr", "saddr"))
        lines = [address_set(vpc, hosts) for vpc, hosts in self.vpcs.items()]
        for subnet, acl in self.acls.items():
            lines.append(address_set(subnet, acl.hosts))
            lines.append(chain(f"out_{identifier(subnet)}", _entries("daddr", acl.outbound)))
            lines.append(chain(f"into_{identifier(subnet)}", _entries("saddr", acl.inbound)))
        lines += [
            # Before the security groups, which accept all packets of a connection.
            *_base("passing", "filter hook forward priority filter - 5", [*self._routes(), *out, *into]),
            *_base("calling", "filter hook input priority filter - 5", [api[0] + line for line in out]),
            *_base("answering", "filter hook output priority filter - 5", [api[1] + line for line in into]),
            *_base("resolving", "nat hook prerouting priority dstnat", self._resolvers()),
        ]
        return "\n".join(["table ip subnets", "delete table ip subnets", "table ip subnets {", *lines, "}\n"])

    def _routes(self) -> Iterator[str]:
        for vpc in map(identifier, self.vpcs):
            # A marked packet is a response on its way back to a relay.
            yield f'meta mark 0 ip saddr @{vpc} oifname "{HOST_LINKS}*" ip daddr != @{vpc} {_UNREACHABLE}'
        if self.closed:
            yield f'oifname "{INTERNET_LINK}" ip saddr {_listed(self.closed)} {_UNREACHABLE}'

    def _crossings(self, way: str, own: str, other: str) -> Iterator[str]:
        for subnet in map(identifier, self.acls):
            yield f"ip {own} @{subnet} ip {other} != @{subnet} jump {way}_{subnet}"

    def _resolvers(self) -> Iterator[str]:
        if self.resolvers:
            yield f'iifname "{HOST_LINKS}*" ip daddr {_listed(self.resolvers)} dnat to {RESOLVER_ADDRESSES[0]}'


def _listed(addresses: Iterable[str]) -> str:
    return f"{{ {', '.join(sorted(addresses))} }}"


def _entries(other: str, entries: Iterable[AclEntry]) -> Iterator[str]:
    for entry in entries:
        decision = "return" if entry.allows else "drop"
        yield f"ip {other} {entry.rule.cidr}{conditions(entry.rule)} {decision}"
    yield "drop"


def _base(name: str, kind: str, lines: Iterable[str]) -> list[str]:
    rules = list(lines)
    return [chain(name, [f"type {kind};", *rules])] if rules else []
