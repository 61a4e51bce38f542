"""Who can reach which ports of some hosts, and what they can reach, by security groups and network ACLs.

The facts are the open ports for each peer. Blocks of addresses work as in a routing table: the narrowest one applies.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, IPv6Network, collapse_addresses, ip_network
from typing import Any

from nomad_testkit.baseline.owners import IPV6, PRIVATE, OwnedBlock
from nomad_testkit.baseline.record import Facts
from nomad_testkit.baseline.views.delta import Delta, items_of
from nomad_testkit.baseline.views.ports import Ports
from nomad_testkit.cluster.missing_rules import Party, acl_entries, group_rules
from nomad_testkit.ec2.vpc.security_groups import Rule
from nomad_testkit.ec2.vpc.subnets import AclEntry

Json = Mapping[str, Any]
Block = IPv4Network | IPv6Network

HOSTS_OF = "the group "
"""Begins a peer that is a group of the cluster's hosts."""
_OTHERS = "other security groups"
"""Such as those of load balancers. They are one peer, since a refactoring may rename them."""
_NEIGHBOURS = "any host nearby"
"""What applies to a peer in the VPC that no rule names."""
_WIDEST_NETWORK = {4: 9, 6: 17}
"""By IP version, the shortest prefix of a public block that is somebody's network, and not the world."""
_UNUSABLE = Ports.parse(["tcp 0", "udp 0"])


@dataclass(frozen=True)
class Firewalls:
    """The rules around a deployment, as the API describes them."""

    groups: Mapping[str, Json]
    acls: Mapping[str, Json]
    prefix_lists: Mapping[str, Sequence[str] | str]
    """The blocks of each list; for one of AWS, which changes by itself, its name."""
    hosts: Mapping[str, Party]
    """A host of each group."""
    passing: Collection[str]
    """The blocks that belong to this one deployment, such as a host's address."""
    general: Callable[[str], str] = str
    """Names a block that the cloud has chosen."""

    def facts(self, own: Party, *, is_inbound: bool) -> Facts:
        """Return the ports that are open in one direction."""
        rules = self._rules(own, is_inbound)
        nearby = _for_block(rules, ip_network(own.address))
        ports = {_NEIGHBOURS: nearby}
        for name, other in self.hosts.items():
            ports[HOSTS_OF + name] = _for_host(rules, other)
        of_hosts = {group for host in self.hosts.values() for group in host.security_groups}
        for rule in rules:
            if rule.group and rule.group not in of_hosts:
                peer = _OTHERS if rule.group.startswith("sg-") else rule.group
                ports[peer] = ports.get(peer, nearby) | Ports.of(rule)
        entries = list(acl_entries(self.acls.get(own.subnet_id, {}), is_inbound=is_inbound))
        for rule in [*rules, *(entry.rule for entry in entries)]:
            if rule.cidr and rule.cidr not in self.passing:
                block = ip_network(rule.cidr, strict=False)
                ports[self.general(str(block))] = _for_block(rules, block) - _denied(entries, block)
        return {peer: some.texts() for peer, some in ports.items()}

    def _rules(self, own: Party, is_inbound: bool) -> list[Rule]:
        rules = []
        for group in own.security_groups:
            for rule in group_rules(self.groups[group], is_inbound=is_inbound):
                content = self.prefix_lists.get(rule.group or "")
                if content is None:
                    rules.append(rule)
                elif isinstance(content, str):
                    rules.append(replace(rule, group=content))
                else:
                    rules += [replace(rule, cidr=block, group=None) for block in content]
        return rules


def _is_within(block: Block, other: Block) -> bool:
    return block.network_address in other and block.prefixlen >= other.prefixlen


def _for_block(rules: Iterable[Rule], block: Block) -> Ports:
    ports = Ports()
    for rule in rules:
        if rule.cidr and _is_within(block, ip_network(rule.cidr, strict=False)):
            ports |= Ports.of(rule)
    return ports


def _for_host(rules: Sequence[Rule], host: Party) -> Ports:
    ports = Ports()
    for rule in rules:
        if host.is_named_by(rule):
            ports |= Ports.of(rule)
    return ports


def _denied(entries: Sequence[AclEntry], block: Block) -> Ports:
    denied = Ports()
    for entry in reversed(entries):  # the first match decides
        ports = _for_block([entry.rule], block)
        denied = denied - ports if entry.allows else denied | ports
    return denied


def compare_ports(old: Facts, new: Facts, *, is_inbound: bool) -> Iterator[Delta]:
    """Yield each peer that has lost or gained ports; the cluster's groups are one peer."""
    way = "from" if is_inbound else "to"
    lost: dict[str, dict[str, Ports]] = {}
    gained: dict[str, dict[str, Ports]] = {}
    for found, one, other in ((lost, old, new), (gained, new, old)):
        changes = {peer: _open_for(one, peer) - _open_for(other, peer) for peer in _peers(old, new)}
        for peer, ports in changes.items():
            # What has changed for everybody is reported once.
            own = ports if _is_world(peer) else ports - changes.get("0.0.0.0/0", Ports())
            if (own - _UNUSABLE).texts():
                found.setdefault("the cluster's hosts" if peer.startswith(HOSTS_OF) else peer, {})[peer] = own
    for peer in sorted({*lost, *gained}):
        closed, opened = lost.get(peer, {}), gained.get(peer, {})
        items = tuple(_items("is gone, was", closed))
        if is_inbound and _is_world(peer):
            items += tuple(_items("is new:", opened))
        was, now = _in_words(closed), _in_words(opened)
        clauses = [f"{was} is no longer allowed {way} {peer}"] if was else []
        if now:
            clauses.append(f"{now} is now allowed {way} {peer}")
        sentence = f"{'inbound' if is_inbound else 'outbound'} {', and '.join(clauses)}"
        yield Delta(f"access {way} {peer}", was, now, bool(items), items=items, sentence=sentence)


def _items(change: str, changes: Mapping[str, Ports]) -> Iterator[str]:
    for peer, ports in changes.items():
        group = f" ({peer.removeprefix(HOSTS_OF)})" if peer.startswith(HOSTS_OF) else ""
        yield from (f"{change} {text}{group}" for text in (ports - _UNUSABLE).ranges())


def closes(items: Iterable[str], protocol: str, port: int) -> bool:
    """Return whether the items of a loss have a port among those that are no longer allowed.

    >>> [closes(["is gone, was udp 8301-8302 (servers)"], protocol, 8301) for protocol in ("udp", "tcp")]
    [True, False]
    """
    closed = Ports.parse(item.removeprefix("is gone, was ").partition(" (")[0] for item in items)
    return not (Ports.parse([f"{protocol} {port}"]) - closed).texts()


def _peers(old: Facts, new: Facts) -> Iterator[str]:
    peers = sorted({*old, *new} - {_NEIGHBOURS})
    blocks = [block for block in map(_block, peers) if block]
    for peer in peers:
        if block := _block(peer):
            narrower: list[Any] = [other for other in blocks if other != block and _is_within(other, block)]
            if list(collapse_addresses(narrower)) != [block]:  # or it applies to no address
                yield peer
        elif not peer.startswith(HOSTS_OF) or (peer in old and peer in new):
            yield peer


def _open_for(facts: Facts, peer: str) -> Ports:
    if chosen := OwnedBlock.parse(peer):
        return _open_for_chosen(facts, chosen)
    if (block := _block(peer)) is None:
        return Ports.parse(items_of(facts.get(peer, facts.get(_NEIGHBOURS))))
    wider = {other.prefixlen: key for key in facts if (other := _block(key)) and _is_within(block, other)}
    return Ports.parse(items_of(facts[wider[max(wider)]])) if wider else Ports()


def _open_for_chosen(facts: Facts, block: OwnedBlock) -> Ports:
    """Its addresses are unknown, so only the blocks of its own network apply, and those of every host like it."""
    blocks = {key: other.part for key in facts if (other := OwnedBlock.parse(key)) and other.name == block.name}
    if wider := {other.prefixlen: key for key, other in blocks.items() if _is_within(block.part, other)}:
        return Ports.parse(items_of(facts[wider[max(wider)]]))
    if PRIVATE in block.name:
        return _open_for(facts, _NEIGHBOURS)
    return _open_for(facts, "::/0" if IPV6 in block.name else "0.0.0.0/0")


def _block(peer: str) -> Block | None:
    try:
        return ip_network(peer)
    except ValueError:
        return None


def is_network(peer: str) -> bool:
    """Return whether a peer is a block of addresses, but not the world."""
    return _block(peer) is not None and not _is_world(peer)


def _is_world(peer: str) -> bool:
    block = _block(peer)
    if block is None or block.prefixlen >= _WIDEST_NETWORK[block.version]:
        return False
    return not any(_is_within(block, ip_network(private)) for private in ("10.0.0.0/8", "127.0.0.0/8", "fc00::/7"))


def _in_words(changes: Mapping[str, Ports]) -> str | None:
    groups: dict[str, list[str]] = {}
    for peer, ports in changes.items():
        names = groups.setdefault(", ".join(ports.texts()), [])
        if peer.startswith(HOSTS_OF):
            names.append(peer.removeprefix(HOSTS_OF))
    return "; ".join(f"{text} ({', '.join(names)})" if names else text for text, names in groups.items()) or None
