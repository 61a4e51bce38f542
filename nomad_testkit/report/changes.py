"""The picture of a rollout or another operation: its steps, the hosts by AMI, drains, leaders and lost requests."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from nomad_testkit.events import StepEvent, TrafficEvent
from nomad_testkit.report.model import ClusterRecord, TestRecord
from nomad_testkit.report.timelines import Bar, Row, Timeline, fault_bars, leader_rows, packed
from nomad_testkit.report.topology import FEW, host_names
from nomad_testkit.report.words import format_duration

_AMI_STYLES = 4
_HOST = re.compile(r"\S+ \((?P<long>i-[0-9a-f]+)[^()]*\)|\b(?P<id>i-[0-9a-f]+)\b")


@dataclass(frozen=True)
class Changes:
    """What happened from the first step or request until the last one."""

    began: float
    """Seconds since the epoch."""
    line: Timeline
    amis: Mapping[str, str]
    """The style of each AMI, the oldest first."""

    @property
    def first_rows(self) -> tuple[Row, ...]:
        """The rows to show at first: of many hosts, only the first ones."""
        hidden = [row for row in self.line.rows if row.find][2 * FEW :]
        return tuple(row for row in self.line.rows if row not in hidden)

    def has(self, style: str) -> bool:
        """Return whether a bar has a style, which the legend then explains."""
        return any(bar.style == style for row in self.line.rows for bar in row.bars)


def changes(cluster: ClusterRecord, tests: Sequence[TestRecord]) -> Changes | None:
    """Return the picture of a cluster's operations and traffic, or None if it had neither."""
    periods: list[StepEvent | TrafficEvent] = [*cluster.steps, *cluster.traffic]
    began = min((period.began for period in periods), default=0.0)
    total = max((period.ended for period in periods), default=0.0) - began
    if total <= 0:
        return None
    names, lives = host_names(cluster), _lives(cluster, began, total)
    amis = dict.fromkeys(
        host["image_id"] for host, _, _ in sorted(lives, key=lambda life: (life[1], life[0]["launched"]))
    )
    styles = {ami: f"ami-{number % _AMI_STYLES}" for number, ami in enumerate(filter(None, amis))}
    faults = [bar for test in tests for fault in test.faults for bar in fault_bars(fault, began)]
    drains = [step for step in cluster.steps if step.drain]
    rows = packed("Steps", [_step(step, began, names) for step in cluster.steps if not step.drain])
    rows += packed("Faults", [bar.within(total) for bar in faults if bar.end > 0 and bar.start < total])
    for host, start, end in lives:
        instance_id, ami = host["instance_id"], host["image_id"]
        details = f"from {format_duration(start)} until {format_duration(end)}"
        bars = [Bar(ami or "unknown AMI", styles.get(ami, "other"), start, end, details, f"host-{instance_id}")]
        bars += [replace(_step(step, began, names), name="") for step in drains if instance_id in step.hosts]
        rows.append(Row(names[instance_id], tuple(bars), find=f"{names[instance_id]} {instance_id} {ami}"))
    rows += leader_rows(cluster, began, total)
    rows += packed("Requests", [_requests(traffic, began) for traffic in cluster.traffic])
    if lost := tuple(bar for traffic in cluster.traffic for bar in _lost(traffic, began)):
        rows.append(Row("Lost requests", lost))
    return Changes(began, Timeline(total, tuple(rows)), styles)


def _lives(cluster: ClusterRecord, began: float, total: float) -> list[tuple[Mapping[str, Any], float, float]]:
    """Return each host with its launch and the time at which it was found missing, servers first, then by age."""
    sightings = sorted(cluster.sightings, key=lambda sighting: sighting["at"])
    lives: dict[str, tuple[Mapping[str, Any], float, float]] = {}
    for number, sighting in enumerate(sightings):
        following = sightings[number + 1]["at"] - began if number + 1 < len(sightings) else total
        for host in sighting["hosts"]:
            start = sighting["at"] - began if number else 0.0
            with suppress(ValueError):
                start = min(start, datetime.fromisoformat(host["launched"]).timestamp() - began)
            start = lives[host["instance_id"]][1] if host["instance_id"] in lives else max(0.0, start)
            lives[host["instance_id"]] = (host, start, min(following, total))
    shown = [life for life in lives.values() if life[2] > life[1]]
    return sorted(
        shown,
        key=lambda life: ("server" not in life[0]["group"], life[0]["group"], life[1], life[0]["launched"], life[2]),
    )


def _step(step: StepEvent, began: float, names: Mapping[str, str]) -> Bar:
    style = "drain" if step.drain else "bad" if step.failed else "action"
    took = f"{'failed after' if step.failed else 'took'} {format_duration(step.ended - step.began)}"
    return Bar(
        brief(step.what, names), style, step.began - began, step.ended - began, f"drain {took}" if step.drain else took
    )


def brief(text: str, names: Mapping[str, str]) -> str:
    """Shorten the hosts in a text to their names.

    >>> brief("drain clients-0 (i-0a, 127.31.0.5), i-0b", {"i-0a": "clients-0", "i-0b": "clients-1"})
    'drain clients-0, clients-1'
    """
    return _HOST.sub(lambda found: names.get(found["long"] or found["id"], found[0]), text)


def _requests(traffic: TrafficEvent, began: float) -> Bar:
    name = f"{traffic.service}: {traffic.lost} of {traffic.sent} lost"
    details = f"longest gap {format_duration(traffic.longest_gap)}"
    style = "good" if traffic.sent and not traffic.lost and not traffic.undrained else "other"
    return Bar(name, style, traffic.began - began, traffic.ended - began, details)


def _lost(traffic: TrafficEvent, began: float) -> Iterator[Bar]:
    for outage in traffic.outages:
        start, end = outage["began"] - began, outage["ended"] - began
        yield Bar("", "lost", start, end, f"{outage['count']} {outage['cause']} at {format_duration(start)}")
