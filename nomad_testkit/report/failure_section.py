"""Summarize the collected evidence for a failed test's report.

The summary has the verdict, the warnings and errors of the hosts that it names, and the scheduler's decisions about the
test's jobs. `evidence.collect` has already redacted the files.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from nomad_testkit.checks.capacity import with_left
from nomad_testkit.checks.evaluations import Evaluation
from nomad_testkit.checks.placement import why_unplaced
from nomad_testkit.cluster.groups import with_names
from nomad_testkit.deployment.evidence import EVIDENCE_NOTE, HOSTS_FILE, INCOMPLETE_FILE, journal_file
from nomad_testkit.errors import TestkitError, full_message
from nomad_testkit.jobs.demands import Client, Needs, ready_clients
from nomad_testkit.redaction import redact

MOST_HOSTS = 3
LINES_A_HOST = 12
MOST_JOBS = 3
LINES_A_JOB = 25
VERDICT_LINES = 30
_WIDTH = 220
"""The most characters of a log line."""

_JOURNAL = re.compile(r"^(?P<at>\d{4}-\d\d-\d\dT\S+) \S+ (?P<by>[^\s\[:]+)\S* (?P<text>.*)$")
"""A line of `journalctl -o short-iso-precise`."""
_OWN_TIME = re.compile(r"^\s*\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-]\d\d:?\d\d)\s+")
_WORSE = re.compile(r"\[(?:WARN|ERROR|ERR|CRIT)\]|level=(?:warn|error)|\bpanic\b|\bfatal\b", re.IGNORECASE)
_ID = re.compile(r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{8}\b")
_UNIT = re.compile(r"exited|[Ff]ailed|Stopp|Started|restart job")
_WELL = ("running", "complete")


@dataclass(frozen=True, slots=True)
class Window:
    """The time of a test, in seconds since the epoch."""

    since: float
    until: float

    def has(self, at: float) -> bool:
        """Return whether a moment is in it."""
        return self.since <= at <= self.until


@dataclass(frozen=True, slots=True)
class EvidenceHost:
    """One host in the evidence."""

    instance_id: str
    group: str
    private_ip: str
    address: str
    folder: str
    name: str = ""
    """Its group and number, as in `nomad-testkit status`: ``clients-0``."""

    def __str__(self) -> str:
        return f"{self.name} ({self.instance_id}, {self.address})"

    def named_in(self, text: str) -> int | None:
        """Return the first position of its id or one of its addresses in a text."""
        names = "|".join(re.escape(name) for name in (self.instance_id, self.private_ip, self.address) if name)
        match = re.search(rf"(?<![\w.-])(?:{names})(?![\w-]|\.\d)", text) if names else None
        return match.start() if match else None


def section(folder: Path, error: BaseException, window: Window, *, with_verdict: bool = True) -> str:
    """Return the summary for one failure; it never raises. Leave out a verdict that is shown above it.

    >>> print(section(folder, error, Window(began, time.time())))  # doctest: +SKIP
    verdict: 1 of 1 checks failed after 5.1 s and 20 tries:
        - NodesReady(2)
            wanted: 2 Nomad clients ready, eligible and of one version, asked on every server
            seen:   1 node is ready, clients-1 (i-2c3d, 127.31.0.5) is missing
    ...
    """
    text = redact(full_message(error))
    parts = [_verdict(error, text)] if with_verdict else []
    for look in (partial(_logs, quiet=not isinstance(error, TestkitError)), _jobs):
        try:
            parts += look(folder, text, window)
        except Exception as problem:  # it must not hide the failure
            parts.append(f"(some evidence is unreadable: {type(problem).__name__}: {problem})")
    parts.append(_where(folder))
    return "\n\n".join(part for part in parts if part)


def _verdict(error: BaseException, text: str) -> str:
    lines = [line for line in text.strip().splitlines() if not EVIDENCE_NOTE.match(line)]
    if not isinstance(error, TestkitError):
        # pytest shows the whole message.
        lines = lines[:1]
    if len(lines) > VERDICT_LINES:
        lines = [*lines[:VERDICT_LINES], f"({len(lines) - VERDICT_LINES} more lines)"]
    name = "" if isinstance(error, TestkitError) else f"{type(error).__name__}: "
    return _block(f"verdict: {name}{lines[0] if lines else '(it says nothing)'}", lines[1:])


def _logs(folder: Path, text: str, window: Window, *, quiet: bool) -> Iterable[str]:
    """Yield what hosts logged; with `quiet`, skip hosts without warnings, which a plain assert may name."""
    places = _places(folder)
    hosts = {place: at for place in places if (at := place.named_in(text)) is not None}
    if len(hosts) > MOST_HOSTS:
        yield f"the verdict names {len(hosts)} hosts; the first {MOST_HOSTS} of them:"
    chosen = sorted(hosts, key=lambda place: hosts[place])[:MOST_HOSTS]
    worst = {place: _warnings(folder, place, window) for place in (chosen or places)}
    if not chosen:
        # It names none, so choose those with the most warnings.
        chosen = sorted((place for place in places if worst[place]), key=lambda place: -len(worst[place]))[:MOST_HOSTS]
        if places and not chosen:
            yield "no host's agents logged a warning or an error while the test ran"
    for place in chosen:
        lines = worst[place]
        count = len(lines)
        if not lines and not quiet:
            yield f"{place}: its agents logged no warnings or errors while the test ran"
        if not lines:
            continue
        # Why a unit ended matters more than its agent's messages after the restart.
        latest = sorted(range(count), key=lambda number: (lines[number].of_systemd, number))[-LINES_A_HOST:]
        shown = [lines[number].text for number in sorted(latest)]
        which = f", {len(shown)} of {count}" if len(shown) < count else ""
        yield _block(f"{place}: warnings and errors of its agents while the test ran{which}:", shown)


class _Line(NamedTuple):
    text: str
    of_systemd: bool


def _warnings(folder: Path, place: EvidenceHost, window: Window) -> list[_Line]:
    """Read the warnings and errors of a host's agents, sorted by time, each repeated message once.

    An agent that restarts repeats a message for each of its allocations, which must not displace why it ended.
    """
    messages: dict[tuple[str, str, bool], tuple[float, str, int]] = {}
    for agent in ("consul", "nomad"):
        try:
            lines = (folder / place.folder / journal_file(agent)).read_text(errors="replace").splitlines()
        except OSError:
            continue
        for line in lines:
            matched = _JOURNAL.match(line)
            if matched is None or not window.has(at := _seconds(matched["at"])):
                continue
            message = _OWN_TIME.sub("", matched["text"])
            of_systemd = matched["by"] == "systemd"
            if (_UNIT if of_systemd else _WORSE).search(message):
                key = (agent, _ID.sub("", message), of_systemd)
                messages[key] = (at, message, messages[key][2] + 1 if key in messages else 1)
    return [
        _Line(f"{_clock(at)} {agent}: {_cut(message)}" + (f" ({count} times)" if count > 1 else ""), of_systemd)
        for (agent, _, of_systemd), (at, message, count) in sorted(messages.items(), key=lambda item: item[1][0])
    ]


def _jobs(folder: Path, text: str, window: Window) -> Iterable[str]:
    api = _most_knowing(folder)
    evaluations = [evaluation for evaluation in api.get("evaluations", ()) if evaluation.get("JobID")]
    allocations = api.get("allocations", ())
    clients = with_left(ready_clients(api.get("nodes", ())), allocations)
    names = {place.instance_id: place.name for place in _places(folder)}
    known = dict.fromkeys(str(row["JobID"]) for row in (*evaluations, *allocations))
    # Alone, as in "web: 0 of 2" and "<Job web>": a group and its allocations may have the name of another job.
    jobs = [job for job in known if re.search(rf"(?<![\w.'-]){re.escape(job)}(?![\w'-])", text)]
    if not jobs:
        recent = (evaluation for evaluation in evaluations if window.has(evaluation.get("CreateTime", 0) / 1e9))
        jobs = list(dict.fromkeys(str(evaluation["JobID"]) for evaluation in recent))
    for job in jobs[:MOST_JOBS]:
        facts: Mapping[str, Any] = next((one for one in api.get("jobs", ()) if one.get("ID") == job), {})
        events = [line for one in evaluations if one["JobID"] == job for line in _of_evaluation(one, facts, clients)]
        for allocation in allocations:
            if allocation["JobID"] == job:
                events += _of_allocation(allocation)
        lines = [f"{_clock(at)} {with_names(line, names)}" for at, line in sorted(events, key=lambda event: event[0])]
        left = len(lines) - LINES_A_JOB
        yield _block(f"job {job}:", [f"({left} earlier)", *lines[-LINES_A_JOB:]] if left > 0 else lines)
    if len(jobs) > MOST_JOBS:
        yield f"({len(jobs) - MOST_JOBS} more jobs: {', '.join(jobs[MOST_JOBS:])})"


def _of_evaluation(
    facts: Mapping[str, Any], job: Mapping[str, Any], clients: Sequence[Client]
) -> Iterable[tuple[float, str]]:
    why = f": {facts['StatusDescription']}" if facts.get("StatusDescription") else ""
    line = f"evaluation {facts['ID'][:8]} ({facts.get('TriggeredBy', '')}) is {facts['Status']}{why}"
    at = facts.get("CreateTime", 0) / 1e9
    yield at, line
    groups = {str(group["Name"]): group for group in job.get("TaskGroups") or ()}
    for failure in Evaluation.parse(facts).failures:
        # The list of jobs has no groups, only datacenters.
        needs = Needs.parse(job, groups.get(failure.group, {"Name": failure.group}))
        yield at, f"  not placed: {why_unplaced(failure, needs, clients)}"


def _of_allocation(facts: Mapping[str, Any]) -> Iterable[tuple[float, str]]:
    name = f"allocation {facts['Name']} on {facts.get('NodeName') or facts.get('NodeID', '')[:8]}"
    status = facts["ClientStatus"]
    why = f": {facts['ClientDescription']}" if facts.get("ClientDescription") else ""
    yield facts.get("ModifyTime", 0) / 1e9, f"{name} is {status}{why}"
    for task, state in (facts.get("TaskStates") or {}).items():
        events = state.get("Events") or ()
        for event in events if status not in _WELL or state.get("Failed") else events[-1:]:
            message = event.get("DisplayMessage") or event.get("Message") or ""
            yield (
                event.get("Time", 0) / 1e9,
                f"{name}, {task}: {event.get('Type', '')}" + (f": {message}" if message else ""),
            )


def _most_knowing(folder: Path) -> Mapping[str, Any]:
    """Return the API responses of the Nomad agent with the most evaluations and allocations."""
    best: dict[str, Any] = {}
    for place in _places(folder):
        try:
            answers = json.loads((folder / place.folder / "nomad-api.json").read_text())
        except (OSError, ValueError):
            continue
        lists = {key: value for key, value in answers.items() if isinstance(value, list)}
        if _events(lists) > _events(best):
            best = lists
    return best


def _events(answers: Mapping[str, Any]) -> int:
    return sum(len(answers.get(key, ())) for key in ("evaluations", "allocations"))


def _where(folder: Path) -> str:
    lines = [f"evidence: {folder.absolute()}"]
    missing = folder / INCOMPLETE_FILE
    if missing.is_file():
        lines.append(f"some evidence is missing, see {missing.name} there")
    return "\n".join(lines)


def _places(folder: Path) -> Sequence[EvidenceHost]:
    try:
        hosts = json.loads((folder / HOSTS_FILE).read_text())
        return [EvidenceHost(**facts) for facts in hosts]
    except FileNotFoundError:
        return []


def _block(head: str, lines: Iterable[str]) -> str:
    return "\n".join([head, *(f"    {line}" for line in lines)])


def _cut(text: str) -> str:
    return text if len(text) <= _WIDTH else text[:_WIDTH] + "…"


def _seconds(stamp: str) -> float:
    try:
        return datetime.fromisoformat(stamp).timestamp()
    except ValueError:
        return 0.0


def _clock(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%H:%M:%S.%f")[:-3]
