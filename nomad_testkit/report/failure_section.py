"""Summarize the collected evidence for a failed test's report.

The summary has the verdict, the warnings and errors of the hosts that it names, and the scheduler's decisions about the
test's jobs. `evidence.collect` has already redacted the files.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.checks.capacity import with_left
from nomad_testkit.checks.evaluations import Evaluation
from nomad_testkit.checks.placement import why_unplaced
from nomad_testkit.cluster.groups import with_names
from nomad_testkit.cluster.log_lines import Level, Message, from_file, messages, stamp_seconds
from nomad_testkit.deployment.evidence import HOSTS_FILE, INCOMPLETE_FILE, journal_file, output_file
from nomad_testkit.deployment.failed_units import FAILED_UNITS_FILE
from nomad_testkit.errors import TestkitError, evidence_of, full_message, notes_of
from nomad_testkit.jobs.demands import Client, Needs, ready_clients
from nomad_testkit.redaction import redact
from nomad_testkit.report.words import evidence_line
from nomad_testkit.words import cut_middle

MOST_HOSTS = 3
LINES_A_HOST = 12
_FATAL_LINES, _SYSTEMD_LINES = 3, 4
MOST_JOBS = 3
LINES_A_JOB = 25
VERDICT_LINES = 30
_WIDTH = 220
"""The most characters of a log line."""

_JOURNAL = re.compile(r"^(?P<at>\d{4}-\d\d-\d\dT\S+) \S+ (?P<by>[^\s\[:]+)\S* (?P<text>.*)$")
"""A line of `journalctl -o short-iso-precise`."""
_FILE_TITLE = re.compile(r"^==> /.*, written at (\d+\.\d+) <==$", re.MULTILINE)
_INSTANCE = re.compile(r"\bi-[0-9a-f]{8,17}\b")
_COUNTER = re.compile(r"counter is at \d+")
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
    # Our own probes send most of the requests that fail during a deployment.
    logs = partial(_logs, quiet=not isinstance(error, TestkitError), with_requests=not evidence_of(error))
    for look in (logs, _jobs):
        try:
            parts += look(folder, text, window)
        except Exception as problem:  # it must not hide the failure
            parts.append(f"(some evidence is unreadable: {type(problem).__name__}: {problem})")
    parts.append(_where(folder))
    return "\n\n".join(part for part in parts if part)


def agent_exits(folder: Path, window: Window) -> list[str]:
    """List why agents exited with an error during a test, on any host; it never raises.

    The test's own error often shows only a consequence, such as a refused connection.
    """
    places: dict[str, list[str]] = {}
    with suppress(Exception):  # it must not hide the failure
        for place, agent in product(_places(folder), AGENTS):
            logged = (message for message, _ in _logged(folder / place.folder, agent))
            for message in [one for one in logged if one.is_last_word and window.has(one.at)][-1:]:
                places.setdefault(f"{agent} exited: {_cut(message.text)}", []).append(place.name)
    return [f"on {', '.join(names)}, {why}" for why, names in places.items()][:MOST_HOSTS]


def _verdict(error: BaseException, text: str) -> str:
    of_evidence = [redact(evidence.note) for evidence in evidence_of(error)]  # the section ends with the folder
    lines = [line for line in text.strip().splitlines() if line not in of_evidence]
    if not isinstance(error, TestkitError):
        # pytest shows the whole message.
        lines = lines[:1]
    # Notes stay, however long the message is: they have the remedy.
    noted = sum(len(note.splitlines()) for note in notes_of(error) if redact(note) not in of_evidence)
    if (length := len(lines) - noted) > VERDICT_LINES:
        lines[VERDICT_LINES:length] = [f"({length - VERDICT_LINES} more lines)"]
    name = "" if isinstance(error, TestkitError) else f"{type(error).__name__}: "
    return _block(f"verdict: {name}{lines[0] if lines else '(it says nothing)'}", lines[1:])


def _logs(folder: Path, text: str, window: Window, *, quiet: bool, with_requests: bool) -> Iterable[str]:
    """Yield what hosts logged; with `quiet`, skip hosts without warnings, which a plain assert may name."""
    places = _places(folder)
    hosts = {place: at for place in places if (at := place.named_in(text)) is not None}
    if len(hosts) > MOST_HOSTS:
        yield f"the verdict names {len(hosts)} hosts; the first {MOST_HOSTS} of them:"
    chosen = sorted(hosts, key=lambda place: hosts[place])[:MOST_HOSTS]
    worst = {place: _warnings(folder, place, window, with_requests=with_requests) for place in (chosen or places)}
    if not chosen:
        # It names none of them, so choose those with the most warnings.
        chosen = sorted((place for place in places if worst[place]), key=lambda place: -len(worst[place]))[:MOST_HOSTS]
        if places and (gone := dict.fromkeys(_INSTANCE.findall(text))):
            yield f"no logs were collected from {', '.join(gone)}, which the cluster no longer has"
        elif places and not chosen:
            yield "no host's agents logged a warning or an error while the test ran"
    for place in chosen:
        lines = worst[place]
        count = len(lines)
        if not lines and not quiet:
            yield f"{place}: its agents logged no warnings or errors while the test ran"
        if not lines:
            continue
        # Why an agent exited comes first. That its unit ended matters more than its messages after the restart.
        fatal = [line.text for line in lines if line.fatal][-_FATAL_LINES:]
        others = [line for line in lines if not line.fatal]
        of_systemd = [number for number, line in enumerate(others) if line.of_systemd][-_SYSTEMD_LINES:]
        own = [number for number, line in enumerate(others) if not line.of_systemd]
        latest = [*own, *of_systemd][len(fatal) - LINES_A_HOST :]
        shown = [*fatal, *(others[number].text for number in sorted(latest))]
        which = f", {len(shown)} of {count}" if len(shown) < count else ""
        yield _block(f"{place}: warnings and errors of its agents while the test ran{which}:", shown)


class _Line(NamedTuple):
    text: str
    of_systemd: bool
    fatal: bool


def _warnings(folder: Path, place: EvidenceHost, window: Window, *, with_requests: bool) -> list[_Line]:
    """Read the warnings and errors of a host's agents, sorted by time, each repeated message once.

    An agent that restarts repeats a message for each of its allocations, which must not displace why it ended.
    """
    found: dict[tuple[str, str, bool], tuple[Message, int]] = {}
    for agent in AGENTS:
        for message, of_systemd in _logged(folder / place.folder, agent):
            if message.is_of_a_request and not with_requests:
                continue
            if window.has(message.at) and (_UNIT.search(message.text) if of_systemd else message.is_notable):
                key = (agent, _ID.sub("", _COUNTER.sub("", message.text)), of_systemd)
                found[key] = (message, found[key][1] + 1 if key in found else 1)
    return [
        _Line(
            f"{_clock(message.at)} {agent}: {_cut(message.text)}" + (f" ({count} times)" if count > 1 else ""),
            of_systemd,
            message.level == Level.FATAL and not of_systemd,
        )
        for (agent, _, of_systemd), (message, count) in sorted(found.items(), key=lambda item: item[1][0].at)
    ]


def _logged(folder: Path, agent: str) -> Iterable[tuple[Message, bool]]:
    """Yield the messages in an agent's journal and log files, and whether systemd wrote each."""
    entries = list(filter(None, map(_JOURNAL.match, _text(folder / journal_file(agent)).splitlines())))
    own = messages((stamp_seconds(entry["at"]), entry["text"]) for entry in entries if entry["by"] != "systemd")
    _, *files = _FILE_TITLE.split(_text(folder / output_file(agent)))
    for written, text in zip(files[::2], files[1::2], strict=True):
        # With log_file, an agent prints each line to its journal too.
        known = {message.text for message in own}
        own += [message for message in from_file(text, float(written)) if message.text not in known]
    yield from ((message, False) for message in own)
    for entry in entries:
        if entry["by"] == "systemd":
            yield Message(entry["text"], Level.INFO, stamp_seconds(entry["at"])), True


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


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
        except OSError, ValueError:
            continue
        lists = {key: value for key, value in answers.items() if isinstance(value, list)}
        if _events(lists) > _events(best):
            best = lists
    return best


def _events(answers: Mapping[str, Any]) -> int:
    return sum(len(answers.get(key, ())) for key in ("evaluations", "allocations"))


def _where(folder: Path) -> str:
    lines = [evidence_line(str(folder.absolute()))]
    if units := sorted(folder.glob(f"*/{FAILED_UNITS_FILE}")):
        more = f", and on {len(units) - 1} more hosts" if units[1:] else ""
        lines.append(f"the files of failed units: {units[0].relative_to(folder)} there{more}")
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
    return cut_middle(text, _WIDTH, "…")


def _clock(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%H:%M:%S.%f")[:-3]
