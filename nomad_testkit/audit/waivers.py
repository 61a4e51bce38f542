"""Waivers: findings that a project accepts, each with a reason. They are lines of its pytest configuration."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import date
from typing import Any

from nomad_testkit.errors import SettingsError, did_you_mean

SYNTAX = "RULE [on HOST,GROUP,...] [until YYYY-MM-DD]: REASON"
_HEAD = re.compile(r"(?P<rule>\S+)(?:\s+on\s+(?P<hosts>[^\s,]+(?:\s*,\s*[^\s,]+)*))?(?:\s+until\s+(?P<until>\S+))?")


@dataclass(frozen=True, slots=True)
class Waiver:
    """Accepts the findings of one rule."""

    rule: str
    reason: str
    hosts: tuple[str, ...] = ()
    """Names of hosts and groups; empty for the whole cluster."""
    until: date | None = None
    """The last day on which it applies."""

    def covers(self, host: str, groups: Mapping[str, str]) -> bool:
        """Return whether it lists a host or its group; `groups` has each host's group."""
        return host in self.hosts or groups.get(host) in self.hosts

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types."""
        until = self.until.isoformat() if self.until else None
        return {"rule": self.rule, "hosts": list(self.hosts), "until": until, "reason": self.reason}


def parse_waivers(lines: Iterable[object], rules: Collection[str], source: str) -> tuple[Waiver, ...]:
    """Parse waivers of the rules with these ids. Raise SettingsError, with every invalid line.

    >>> parse_waivers(["swap-on on clients, db-0: Batch jobs may page."], ["swap-on"], "pytest.ini")
    (Waiver(rule='swap-on', reason='Batch jobs may page.', hosts=('clients', 'db-0'), until=None),)
    """
    waivers, wrong = [], []
    for line in lines:
        try:
            waivers.append(_parse(line, rules))
        except ValueError as error:
            wrong.append(f"\n  - {line!r}: {error}")
    if wrong:
        raise SettingsError(f"{source}: cannot use {len(wrong)} of the waivers:{''.join(wrong)}")
    return tuple(waivers)


def _parse(line: object, rules: Collection[str]) -> Waiver:
    head, _, reason = line.partition(":") if isinstance(line, str) else ("", "", "")
    if (match := _HEAD.fullmatch(head.strip())) is None:
        raise ValueError(f"expected a line of the form {SYNTAX}")
    if (rule := match["rule"]) not in rules:
        hint = did_you_mean(rule, rules) or "; `nomad-testkit audit --list` lists the rules"
        raise ValueError(f"there is no rule {rule!r}{hint}")
    if not reason.strip():
        raise ValueError(f"found no reason, expected {SYNTAX}")
    try:
        until = date.fromisoformat(match["until"]) if match["until"] else None
    except ValueError:
        raise ValueError(f"found until {match['until']}, expected a date such as 2030-12-31") from None
    hosts = tuple(name.strip() for name in match["hosts"].split(",")) if match["hosts"] else ()
    return Waiver(rule, " ".join(reason.split()), hosts, until)
