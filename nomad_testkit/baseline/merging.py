"""Make the facts of a group from several looks at each of its hosts."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from nomad_testkit.baseline.look import Look
from nomad_testkit.baseline.losses import is_set
from nomad_testkit.baseline.record import (
    AT_TIMES,
    ERRORS,
    LIMITS,
    OF_EACH_HOST,
    PORTS,
    TASK,
    UNITS,
    VARIES,
    WARNINGS,
    Facts,
    FindingValues,
    Group,
    Value,
    kind_of,
)
from nomad_testkit.baseline.wording import general

UNIT_FAILURE = "a failure"
"""The key among a unit's errors that says that the unit itself fails."""
_COME_AND_GO = (UNITS, PORTS)
"""A timer or a request may start a unit for a moment."""


@dataclass
class HostFacts:
    """The facts of one host over all looks."""

    sections: dict[str, dict[str, Value]] = field(default_factory=dict)
    details: dict[tuple[str, str], str] = field(default_factory=dict)
    unseen: dict[str, str] = field(default_factory=dict)
    definitions: Mapping[str, str] = field(default_factory=dict)
    doubtful: set[tuple[str, str]] = field(default_factory=set)
    """The errors that occur now, and count if they recur."""
    written: Mapping[str, Facts] = field(default_factory=dict)
    context: Mapping[str, Facts] = field(default_factory=dict)
    findings: Mapping[str, FindingValues] = field(default_factory=dict)

    def add(self, section: str, key: str, value: Value, detail: str = "") -> None:
        """Add a fact."""
        self.sections.setdefault(section, {})[key] = value
        if detail:
            self.details[section, key] = detail


def over_time(looks: Sequence[Look]) -> HostFacts:
    """Return the facts of the last look; what the one before it contradicts is seen only at times."""
    last, before = looks[-1], looks[-2:][0]
    found = HostFacts({name: dict(facts) for name, facts in last.sections.items()}, unseen=dict(last.unseen))
    found.definitions, found.written, found.context = last.definitions, last.written, last.context
    for section in _COME_AND_GO:
        if section in last.sections and section in before.sections:
            for key in last.sections[section].keys() ^ before.sections[section].keys():
                found.add(section, key, AT_TIMES)
    _add_failed_units(found, looks)
    for program, kinds in last.logs.items():
        for kind in kinds:
            section = f"{ERRORS if kind.is_error else WARNINGS} {program}"
            found.add(section, kind.name, True if kind.is_firm else AT_TIMES, kind.example)
            if kind.is_error and kind.is_current and not kind.is_firm:
                found.doubtful.add((section, kind.name))
    return found


def _add_failed_units(found: HostFacts, looks: Sequence[Look]) -> None:
    earlier = {unit.name: unit for unit in looks[-2].units} if len(looks) > 1 else {}
    for unit in looks[-1].units:
        before = earlier.get(unit.name)
        # A unit may be restarted while the host boots, until what it needs is there.
        keeps_failing = before is not None and (unit.restarts > before.restarts or (unit.is_down and before.is_down))
        if not (unit.is_down or unit.restarts):
            continue
        section, key = f"{ERRORS} {general(unit.name)}", UNIT_FAILURE
        found.add(section, key, True if keeps_failing else AT_TIMES, looks[-1].last_lines.get(unit.name, ""))
        if not keeps_failing and (unit.is_down or before is None):
            found.doubtful.add((section, key))


def over_intervals(intervals: Sequence[Facts]) -> dict[str, Value]:
    """Return the metrics of some intervals; only those that the last two have are published regularly."""
    regular = intervals[-1].keys() & intervals[-2].keys() if len(intervals) > 1 else set()
    return {name: True if name in regular else AT_TIMES for interval in intervals for name in interval}


def over_hosts(hosts: Sequence[Mapping[str, Facts]]) -> dict[str, dict[str, Value]]:
    """Return the facts that any host has: only a leader has some metrics, and only one host runs the probes."""
    values: dict[str, dict[str, list[Value]]] = {}
    for sections in hosts:
        for section, facts in sections.items():
            for key, value in facts.items():
                values.setdefault(section, {}).setdefault(key, []).append(value)
    return {section: {key: _common(section, found) for key, found in keys.items()} for section, keys in values.items()}


def as_group(hosts: Mapping[str, HostFacts], roles: tuple[str, ...]) -> Group:
    """Return the facts of a group from those of its hosts, by their names."""
    facts = list(hosts.values())
    sections = over_hosts([one.sections for one in facts])
    uneven: dict[str, list[str]] = {}
    for section in (section for section in sections if kind_of(section) in OF_EACH_HOST):
        for key, common in sections[section].items():
            values = [one.sections.get(section, {}).get(key) for one in facts]
            if is_set(common) and any(value == AT_TIMES or not is_set(value) for value in values):
                uneven.setdefault(section, []).append(key)
    findings: dict[str, FindingValues] = {}
    for one in facts:
        findings |= {key: values.joined(findings.get(key)) for key, values in one.findings.items()}
    return Group(
        sections=sections,
        hosts=len(facts),
        roles=roles,
        unseen=unseen_on(facts),
        uneven=uneven,
        definitions=dict(set.intersection(*(set(one.definitions.items()) for one in facts))),
        members={
            name: Group(one.sections, 1, roles, one.unseen, written=one.written, context=one.context)
            for name, one in hosts.items()
        },
        written=written_on([one.written for one in facts if one.written]),
        findings=findings,
    )


def written_on(hosts: Sequence[Mapping[str, Facts]]) -> dict[str, Facts]:
    """Return what the team has set on some hosts. A setting that only some of them have is there at times."""
    found: dict[str, Facts] = {}
    for section in {section for host in hosts for section in host}:
        each = [host.get(section, {}) for host in hosts]
        keys = sorted({key for facts in each for key in facts})
        found[section] = {key: _common(section, [facts.get(key) for facts in each]) for key in keys}
    return found


def unseen_on(hosts: Sequence[HostFacts]) -> dict[str, str]:
    """Return why no host of a group has shown a section; only one host runs the probes, so it speaks for all."""
    unseen: dict[str, str] = {}
    for host in hosts:
        for section, why in host.unseen.items():
            is_of_a_probe = section.startswith(f"{TASK} ")
            if is_of_a_probe or all(section in other.unseen for other in hosts):
                unseen.setdefault(section, why)
    return unseen


def _common(section: str, values: Sequence[Value]) -> Value:
    firm = [value for value in values if value != AT_TIMES]
    if len({json.dumps(value) for value in firm}) <= 1:
        return firm[0] if firm else AT_TIMES
    numbers = [value for value in firm if isinstance(value, int) and not isinstance(value, bool)]
    if kind_of(section) == LIMITS and numbers:
        return min(numbers)
    # If only some hosts have a value, one of them alone may or may not have it.
    return VARIES if all(map(is_set, firm)) else AT_TIMES
