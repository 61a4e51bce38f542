"""A reading of a host's firewall rules. It explains a probe, or raises a suspicion; by itself it proves nothing."""

import ipaddress
import re
from collections.abc import Iterator

from nomad_testkit.modules.ports import Port

_NOT_INBOUND = re.compile(r"hook (?!input)|(chain|^-A|^:) ?(\S*(?i:forward|output|routing)|DOCKER|CNI-|NOMAD-)")
_POLICY = re.compile(r"hook input.*policy drop|^:INPUT DROP")
_VERDICT = re.compile(r"(?i)\b(accept|drop|reject)\b")
_UNRELATED = re.compile(
    r'(?<!! )-i lo\b|iif(name)? "?lo\b|(?i:state (?!\S*new)\S*(established|invalid))|(-p|protocol|l4proto) \S*icmp'
    r"|icmp(v6)? type|ip6 "
)
_NARROWED = re.compile(r"(?<!! )-i |iif(name)? (?!!=)|daddr|-d |sport|limit|mark|flags|@|match-set")
"""Conditions that the reading cannot decide."""


def blocking_rule(rules: str, sender: str, port: Port) -> str:
    """Return the line of `nft list ruleset` or `iptables-save` that seems to stop a new connection; empty if none does.

    Jumps are not followed: any earlier rule of the same table that may accept the connection counts.
    """
    for table in re.split(r"(?m)^(?=table |:INPUT )", rules):
        policy = ""
        for line in _inbound(table):
            if re.search(r"hook |^:", line):
                policy = line if _POLICY.search(line) else policy
            elif (verdict := _VERDICT.search(line)) and _may_match(line, sender, port):
                if verdict[0].lower() == "accept":
                    break
                if not _NARROWED.search(line):
                    return re.sub(r" counter packets \d+ bytes \d+", "", line)
        else:
            if policy:
                return re.sub(r" \[\d+:\d+\]", "", policy)
    return ""


def _inbound(table: str) -> Iterator[str]:
    for chain in () if table.startswith("table ip6") else re.split(r"(?m)^\s*(?=chain |-A |:)", table):
        if not _NOT_INBOUND.search(chain):
            yield from (line.strip() for line in chain.splitlines() if not line.startswith(("table ", "chain ")))


def _may_match(line: str, sender: str, port: Port) -> bool:
    line = re.sub(r'comment "[^"]*"|reject with .*|--reject-with .*', "", line)
    protocols = re.findall(r"\b(?:tcp|udp)\b", line)
    if _UNRELATED.search(line) or (protocols and port.protocol not in protocols):
        return False
    if listed := re.search(r"(! --)?dports? (!= )?(\{[^}]*\}|[\d,:-]+)", line):
        ranges = re.findall(r"(\d+)(?:[:-](\d+))?", listed[3])
        if any(int(first) <= port.number <= int(last or first) for first, last in ranges) == any(listed.group(1, 2)):
            return False
    if listed := re.search(r"(?:(! )?-s|saddr( !=)?) (\{[^}]*\}|[\d./,-]+)", line):
        return _contains(listed[3], sender) != any(listed.group(1, 2))
    return True


def _contains(blocks: str, sender: str) -> bool:
    """Return whether a list of addresses, networks and ranges has an address.

    >>> _contains("{ 10.0.0.0/8, 172.31.0.1-172.31.0.9 }", "172.31.0.5"), _contains("10.0.0.1", "10.0.0.2")
    (True, False)
    """
    address = ipaddress.ip_address(sender)
    for first, last in re.findall(r"(\d+(?:\.\d+){3}(?:/\d+)?)(?:-([\d.]+))?", blocks) if address.version == 4 else ():
        low, high = (ipaddress.ip_network(one, strict=False) for one in (first, last or first))
        if int(low[0]) <= int(address) <= int(high[-1]):
            return True
    return False
