"""Security groups as nftables rules, which decide who can reach a cloud's hosts, and whom they can reach.

As on AWS (https://docs.aws.amazon.com/vpc/latest/userguide/security-group-rules.html), rules only allow: a packet needs
an outbound rule of one of its sender's groups and an inbound rule of one of its receiver's groups. Rules are stateful:
an established connection survives the removal of its rule. A group as source or destination means the private addresses
of its members, whatever its own rules say.

As on AWS, metadata and DNS are never filtered. The AWS API is like an endpoint in the VPC: outbound rules apply.
"""

import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from nomad_testkit.ec2.vpc.network import API_ADDRESS, INTERNET_LINK, MACHINE_LINK, link_device
from nomad_testkit.ec2.vpc.nftables import address_set, chain, identifier

ALL = "-1"
"""All protocols, or for ICMP, all types or codes."""
_LAST_PORT = 65535
_NAMES = {"all": ALL, "1": "icmp", "6": "tcp", "17": "udp", "58": "icmpv6"}


@dataclass(frozen=True, slots=True)
class Rule:
    """One rule of a group, for a block of addresses or the members of another group.

    >>> Rule("tcp", 8300, 8302, cidr="10.0.0.0/8")
    Rule(protocol='tcp', first=8300, last=8302, cidr='10.0.0.0/8', group=None)
    """

    protocol: str
    """tcp, udp, icmp, the number of another, or -1 for all."""
    first: int = -1
    """The first port; for ICMP, the type, or -1 for all."""
    last: int = -1
    """The last port; for ICMP, the code, or -1 for all."""
    cidr: str | None = None
    group: str | None = None

    def covers(self, protocol: str, port: int) -> bool:
        """Return whether the rule applies to a TCP or UDP port."""
        if self.protocol != protocol:
            return self.protocol == ALL
        return self.first < 0 or self.first <= port <= self.last


@dataclass(frozen=True, slots=True)
class SecurityGroups:
    """The groups of all hosts, and the rules of these groups."""

    hosts: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """A host's groups, by its private address."""
    inbound: Mapping[str, tuple[Rule, ...]] = field(default_factory=dict)
    outbound: Mapping[str, tuple[Rule, ...]] = field(default_factory=dict)
    relays: frozenset[str] = frozenset()
    """The hosts that send packets with their clients' addresses. Their groups apply to those packets too."""

    def adds_nothing_to(self, before: SecurityGroups) -> bool:
        """Whether the only difference is that hosts are gone, whose rules can stay in force without harm."""
        return (
            self.hosts.items() <= before.hosts.items()
            and self.relays == before.relays
            and all(before.inbound.get(group) == rules for group, rules in self.inbound.items())
            and all(before.outbound.get(group) == rules for group, rules in self.outbound.items())
        )

    def members(self, group: str) -> list[str]:
        """List the addresses of a group's members."""
        return sorted(address for address, groups in self.hosts.items() if group in groups)

    def ruleset(self) -> str:
        """Return nftables rules that replace all earlier ones in one transaction.

        An `accept` ends only one base chain, and the packet then enters the next one, at a later priority. So a packet
        passes only if both its sender's and its receiver's groups accept it.
        """
        groups = sorted(set().union(*self.hosts.values()))
        return "\n".join(
            [
                "table ip security_groups",  # so that there is one to delete
                "delete table ip security_groups",
                "table ip security_groups {",
                *(address_set(group, self.members(group)) for group in groups),
                *self._chains("inbound", "saddr", groups, self.inbound),
                *self._chains("outbound", "daddr", groups, self.outbound),
                _dispatch("inbound", "daddr", groups),
                _dispatch("outbound", "saddr", groups, self._relayed()),
                _base("leaving", "forward", "filter", f'iifname "{MACHINE_LINK}" accept', "jump outbound"),
                _base(
                    *("arriving", "forward", "filter + 10"),
                    f'oifname {{ "{MACHINE_LINK}", "{INTERNET_LINK}" }} accept',
                    "jump inbound",
                ),
                _base(
                    "calling",
                    "input",
                    "filter",
                    f"ip daddr != {API_ADDRESS} accept",
                    f'iifname {{ "lo", "{MACHINE_LINK}" }} accept',
                    "jump outbound",
                ),
                "}\n",
            ]
        )

    def _chains(
        self, way: str, other: str, groups: Iterable[str], rules: Mapping[str, tuple[Rule, ...]]
    ) -> Iterator[str]:
        for group in groups:
            lines = [line for rule in rules.get(group, ()) if (line := self._line(rule, other))]
            if way == "inbound":
                lines += [
                    f'iifname "{link_device(relay)}"{conditions(rule)} accept'
                    for rule in rules.get(group, ())
                    for relay in sorted(self.relays)
                    if rule.group in self.hosts[relay]
                ]
            yield chain(f"{way}_{identifier(group)}", lines)

    def _relayed(self) -> Iterator[str]:
        """Return the lines that apply the outbound rules of relays, in place of those of their clients."""
        for relay in sorted(self.relays):
            link = f'iifname "{link_device(relay)}"'
            yield from (f"{link} jump outbound_{identifier(group)}" for group in sorted(self.hosts[relay]))
            yield f"{link} drop"

    def _line(self, rule: Rule, other: str) -> str | None:
        """Return the nftables line of one rule; None if the rule can match nothing."""
        if rule.cidr is not None:
            where = f"ip {other} {ipaddress.IPv4Network(rule.cidr, strict=False)}"
        elif rule.group is not None and self.members(rule.group):
            where = f"ip {other} @{identifier(rule.group)}"
        else:
            return None
        return f"{where}{conditions(rule)} accept"


def rule_of(
    protocol: object, first: int | str | None, last: int | str | None, cidr: str | None = None, group: str | None = None
) -> Rule:
    """Return a rule for a protocol in any of AWS's spellings; a port, type or code of None means all."""
    one, other = (-1 if port is None else int(port) for port in (first, last))
    return Rule(protocol_name(protocol), one, other, cidr, group)


def protocol_name(name: object) -> str:
    """Return a protocol as `Rule` has it."""
    given = str(name).lower()
    return _NAMES.get(given, given)


def conditions(rule: Rule) -> str:
    """Return the conditions of nftables for the protocol and ports of a rule."""
    if rule.protocol == ALL:
        return ""
    if rule.protocol in ("tcp", "udp"):
        first, last = (0, _LAST_PORT) if rule.first < 0 else (rule.first, rule.last)
        return f" {rule.protocol} dport {first}" if first == last else f" {rule.protocol} dport {first}-{last}"
    if rule.protocol != "icmp":
        return f" ip protocol {rule.protocol}"
    if rule.first < 0:
        return " ip protocol icmp"
    return f" icmp type {rule.first}" + (f" icmp code {rule.last}" if rule.last >= 0 else "")


def _dispatch(way: str, own: str, groups: Iterable[str], first: Iterable[str] = ()) -> str:
    jumps = (f"ip {own} @{identifier(group)} jump {way}_{identifier(group)}" for group in groups)
    return chain(way, (*first, *jumps))


def _base(name: str, hook: str, priority: str, *lines: str) -> str:
    head = (f"type filter hook {hook} priority {priority}; policy drop;", "ct state established,related accept")
    return chain(name, (*head, *lines))
