"""The inbound rules that a run has narrowed in an account. Whatever judges the team's rules reads them as written."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from nomad_testkit.ec2.vpc.security_groups import Rule, rule_of
from nomad_testkit.files.formats import numbered, read_stored
from nomad_testkit.files.private import replace_private
from nomad_testkit.runs.run import Run, run_folder

Json = Mapping[str, Any]

_FILE = "narrowed-rules.json"
RANGES = {"IpRanges": "CidrIp", "Ipv6Ranges": "CidrIpv6"}
"""The lists of blocks in a rule of the API, each with the key of its items."""


@dataclass(frozen=True)
class NarrowedRule:
    """One block of addresses in a security group's rule, and the blocks that the account has instead."""

    group_id: str
    ports: Rule
    """As `ports_key` returns them."""
    written: str
    instead: tuple[str, ...]
    """At least one block. The group has none of them for these ports otherwise."""


def ports_key(protocol: object, first: int | None, last: int | None) -> Rule:
    """Return a protocol and its ports in one spelling; AWS ignores the ports of most protocols.

    >>> ports_key("all", 0, 65535) == ports_key("-1", None, None)
    True
    """
    rule = rule_of(protocol, first, last)
    return rule if rule.protocol in ("tcp", "udp", "icmp", "icmpv6") else Rule(rule.protocol)


def store_narrowed(run: Run, rules: Sequence[NarrowedRule]) -> None:
    """Replace a run's record of its narrowed rules; a run without any has no such file."""
    if rules:
        replace_private(run.folder / _FILE, json.dumps(numbered({"rules": list(map(asdict, rules))})))
    else:
        (run.folder / _FILE).unlink(missing_ok=True)


def narrowed_rules(run_id: str) -> list[NarrowedRule]:
    """List the narrowed rules of a run. Raise TestkitError if its record is damaged."""

    def parse(facts: Json) -> list[NarrowedRule]:
        return [
            NarrowedRule(rule["group_id"], Rule(**rule["ports"]), rule["written"], tuple(rule["instead"]))
            for rule in facts["rules"]
        ]

    return read_stored(run_folder(run_id) / _FILE, parse) or []


def written_blocks(blocks: Iterable[str], group_id: str, ports: Rule, narrowed: Sequence[NarrowedRule]) -> list[str]:
    """Return the blocks of one inbound rule as the team wrote them."""
    own = [rule for rule in narrowed if (rule.group_id, rule.ports) == (group_id, ports)]
    written = {rule.instead[0]: rule.written for rule in own}
    added = {block for rule in own for block in rule.instead[1:]}
    return [written.get(block, block) for block in blocks if block not in added]


def written_groups(groups: Mapping[str, Json], run_id: str) -> dict[str, Json]:
    """Return described security groups, by their ids, with the inbound rules that the team wrote."""
    narrowed = narrowed_rules(run_id)

    def restored(group_id: str, permission: Json) -> Json:
        ports = ports_key(permission["IpProtocol"], permission.get("FromPort"), permission.get("ToPort"))
        found = dict(permission)
        for kind, key in RANGES.items():
            blocks = [peer[key] for peer in permission.get(kind, ())]
            found[kind] = [{key: block} for block in written_blocks(blocks, group_id, ports, narrowed)]
        return found

    return {
        name: {**group, "IpPermissions": [restored(name, permission) for permission in group.get("IpPermissions", ())]}
        for name, group in groups.items()
    }
