"""Two pictures on a time axis: how the hosts of a deployment booted, and what happened to the cluster until its end."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from nomad_testkit.cluster.timeline import PHASES
from nomad_testkit.report.model import ClusterRecord, FaultRecord, TestRecord
from nomad_testkit.report.topology import FEW, host_names, servers_first
from nomad_testkit.report.words import format_duration, short

_STYLES = {"passed": "good", "xfailed": "good", "xpassed": "good", "failed": "bad", "error": "bad"}
_SLOWEST = 5
"""The hosts of a larger cluster whose boot is shown at first."""
_TICKS = 7
"""The most ticks on an axis."""


@dataclass(frozen=True)
class Bar:
    """Something that lasted, with its name and what a pointer on it shows."""

    name: str
    style: str
    start: float
    end: float
    """Both in seconds since the cluster's deployment began."""
    details: str = ""
    link: str = ""
    """The id of the element that tells more."""

    def within(self, total: float) -> Bar:
        """Return the part of it that is on an axis of `total` seconds."""
        return replace(self, start=max(0.0, self.start), end=min(total, self.end))


@dataclass(frozen=True)
class Row:
    """One line of the axis; a later bar covers an earlier one."""

    name: str
    bars: tuple[Bar, ...]
    zone: str = ""
    find: str = ""
    """What the page's search finds it by."""


@dataclass(frozen=True)
class Timeline:
    """Rows on one axis."""

    total: float
    rows: tuple[Row, ...]

    def place(self, bar: Bar) -> str:
        """Return the CSS of a bar's position."""
        return f"left: {self.percent(bar.start)}%; width: {self.percent(bar.end - bar.start)}%"

    def percent(self, seconds: float) -> float:
        """Return a position on the axis, whose width varies with that of the page."""
        return round(min(100.0, max(0.0, 100 * seconds / self.total)), 3)

    @property
    def ticks(self) -> list[float]:
        """Round seconds for the axis.

        >>> Timeline(15.2, ()).ticks
        [0.0, 5.0, 10.0, 15.0]
        """
        rough = self.total / _TICKS
        magnitude = 10.0 ** math.floor(math.log10(rough))
        step = next(magnitude * factor for factor in (1, 2, 5, 10) if magnitude * factor >= rough)
        return [round(step * number, 6) for number in range(int(self.total / step + 1e-9) + 1)]

    @property
    def slowest(self) -> tuple[Row, ...]:
        """The rows to show at first: of many hosts, those that got stuck or were the last to be ready."""
        hosts = [row for row in self.rows if row.zone]
        if len(hosts) <= FEW:
            return self.rows
        hosts.sort(key=lambda row: (len(row.bars), -row.bars[-1].start))
        return (*(row for row in self.rows if not row.zone), *hosts[:_SLOWEST])


def deployment_timeline(cluster: ClusterRecord) -> Timeline | None:
    """Return the phases of a deployment, then those of each host, or None if nothing is known."""
    entered = [float(at) for host in cluster.timeline for at in host["entered"].values()]
    total = max([*entered, cluster.ready_seconds or cluster.failed_seconds or 0.0], default=0.0)
    if total <= 0 or not (cluster.timings or cluster.timeline):
        return None
    names = host_names(cluster)
    ends = sorted(cluster.timings.items(), key=lambda phase: phase[1])
    starts = {name: start for (name, _), start in zip(ends, [0.0, *(end for _, end in ends)], strict=False)}
    rows = [Row("cluster", _phases(starts, "step", ends[-1][1]))] if ends else []
    for host in sorted(cluster.timeline, key=servers_first):
        name = names[host["instance_id"]]
        phases = {phase: host["entered"][phase] for phase in PHASES if phase in host["entered"]}
        find = f"{name} {host['instance_id']} {host['zone']} {host['private_ip']}"
        rows.append(Row(name, _phases(phases, "phase", total), host["zone"], find))
    return Timeline(total, tuple(rows))


def _phases(starts: Mapping[str, float], style: str, end: float) -> tuple[Bar, ...]:
    """Return successive phases, each from its start to the next one's."""
    times = pairwise([*starts.values(), end])
    return tuple(
        Bar("", f"{style}-{number}", start, max(start, until), f"{name} {format_duration(max(start, until) - start)}")
        for number, (name, (start, until)) in enumerate(zip(starts, times, strict=True))
    )


def run_timeline(cluster: ClusterRecord, tests: Sequence[TestRecord], links: dict[str, str]) -> Timeline | None:
    """Return what happened to a cluster, or None if no test used it; `links` has the id of each test's element."""
    ready = cluster.ready_seconds or 0.0
    began = [_test(test, cluster.began, ready, links.get(test.nodeid, "")) for test in tests if test.began]
    if not began:
        return None
    if ready:
        began.append(Bar("deployment", "deployed", 0.0, ready, f"ready after {format_duration(ready)}"))
    faults = [fault for test in tests for fault in test.faults]
    rows = packed("Tests", began)
    rows += packed("Faults", [bar for fault in faults for bar in fault_bars(fault, cluster.began)])
    if healed := tuple(_healed(faults, cluster.began)):
        rows.append(Row("Held again", healed))
    total = max(bar.end for row in rows for bar in row.bars)
    if not total:
        return None
    rows += leader_rows(cluster, cluster.began, total)
    rows += _hit(cluster, faults)
    return Timeline(total, tuple(rows))


def _test(test: TestRecord, began: float, ready: float, link: str) -> Bar:
    # The set-up of the first test deploys the cluster, and the teardown of the last one destroys it.
    start = max(test.began - began, ready)
    end = max(start, test.began - began + test.setup_seconds + test.call_seconds)
    what = f"{test.outcome}, {format_duration(end - start)}"
    return Bar(short(test.nodeid), _STYLES.get(test.outcome, "other"), start, end, what, link)


def fault_bars(fault: FaultRecord, began: float) -> tuple[Bar, Bar]:
    start, end = fault.began - began, fault.began - began + fault.seconds
    undone = end + fault.undo_seconds
    return (
        Bar(fault.kind, "fault-there", start, end, f"{fault.what}, for {format_duration(fault.seconds)}", "faults"),
        Bar("", "fault-undoing", end, undone, f"undone in {format_duration(fault.undo_seconds)}"),
    )


def _hit(cluster: ClusterRecord, faults: Sequence[FaultRecord]) -> Iterator[Row]:
    """Yield the rows of each host that a fault names, with its faults."""
    for instance_id, name in host_names(cluster).items():
        hit = [bar for fault in faults if instance_id in fault.what for bar in fault_bars(fault, cluster.began)]
        yield from packed(name, [replace(bar, name="", link="") for bar in hit])


def _healed(faults: Iterable[FaultRecord], began: float) -> Iterable[Bar]:
    for fault in faults:
        for healing in fault.healed:
            since = 0.0 if healing.since == "begun" else fault.seconds + fault.undo_seconds
            at = fault.began - began + since + healing.seconds
            yield Bar("", "held", at, at, f"{healing.check} held again: {healing.wanted}")


def leader_rows(cluster: ClusterRecord, began: float, total: float) -> list[Row]:
    """Return who led each agent in the `total` seconds from `began`; a leader is shown until the next election."""
    names = host_names(cluster)
    # The journal of a server that was replaced was read before its end.
    seen = [win for facts in (*cluster.sightings, *cluster.states[-1:]) for win in facts.get("elections", ())]
    rows = []
    for agent in ("Consul", "Nomad"):
        won = sorted({(win["at"] - began, win["instance_id"]) for win in seen if win["agent"] == agent})
        bars = tuple(
            Bar(names[host], "leads", at, end, _elected(at), f"host-{host}").within(total)
            for (at, host), (end, _) in pairwise([*won, (total, "")])
            if at < total and end > 0
        )
        rows += [Row(f"{agent} leader", bars)] if bars else []
    return rows


def _elected(at: float) -> str:
    return f"elected after {format_duration(at)}" if at >= 0 else "elected before"


def packed(name: str, bars: Sequence[Bar]) -> list[Row]:
    """Distribute bars over as few rows as possible, as they overlap if there are several workers."""
    rows: list[list[Bar]] = []
    for bar in sorted(bars, key=lambda bar: (bar.start, bar.end)):
        free = next((row for row in rows if row[-1].end <= bar.start + 0.001), None)
        if free is None:
            rows.append([bar])
        else:
            free.append(bar)
    return [Row("" if number else name, tuple(row)) for number, row in enumerate(rows)]
