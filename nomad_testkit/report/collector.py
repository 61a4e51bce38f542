"""Collect the events of the process that runs tests, and make a report of all tests and events."""

import json
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from nomad_testkit.errors import Cause
from nomad_testkit.events import (
    CheckEvent,
    ClusterEvent,
    Event,
    FaultEvent,
    JobEvent,
    StepEvent,
    TrafficEvent,
    WaitEvent,
)
from nomad_testkit.report.jobs import job_lines
from nomad_testkit.report.model import ClusterRecord, Outcome, RunOutcome, RunReport, TestRecord, healed
from nomad_testkit.report.words import short
from nomad_testkit.results.result import Result
lazy from nomad_testkit.cluster.check import count_unseen

Facts = dict[str, Any]
"""JSON types, which a worker of pytest-xdist can send to the controller."""

_KINDS: dict[str, type[Event]] = {
    "check": CheckEvent,
    "fault": FaultEvent,
    "step": StepEvent,
    "traffic": TrafficEvent,
    "job": JobEvent,
    "cluster": ClusterEvent,
}


class EventLog:
    """The events of this process since they were last taken."""

    def __init__(self) -> None:
        self._events: list[Event] = []
        self._lock = threading.Lock()

    def __call__(self, event: Event | WaitEvent) -> None:
        """Keep an event. What is still awaited is only for those who watch."""
        if isinstance(event, WaitEvent):
            return
        with self._lock:
            self._events.append(event)

    def take(self) -> list[Facts]:
        """Return the events as facts, and forget them."""
        with self._lock:
            events, self._events = self._events, []
        return [as_facts(event) for event in events]


def as_facts(event: Event) -> Facts:
    """Return an event in JSON types, for `as_event`."""
    kind = next(kind for kind, known in _KINDS.items() if isinstance(event, known))
    return dict(json.loads(json.dumps({"kind": kind, **asdict(event)}, default=str)))


def as_event(facts: Mapping[str, Any]) -> Event:
    """Return the event that `as_facts` has converted."""
    given: dict[str, Any] = {name: tuple(value) if isinstance(value, list) else value for name, value in facts.items()}
    return _KINDS[given.pop("kind")](**given)


@dataclass
class PhaseFacts:
    """One of the three phases of one test, as pytest reports it."""

    nodeid: str
    phase: str
    """``setup``, ``call`` or ``teardown``; another value if the test's worker died."""
    outcome: str
    """``passed``, ``failed`` or ``skipped``."""
    xfail: bool = False
    began: float = 0.0
    seconds: float = 0.0
    worker: str = ""
    headline: str = ""
    message: str = ""
    evidence: str = ""
    artifacts: str = ""
    run_id: str = ""
    events: Sequence[Facts] = ()
    properties: Sequence[tuple[str, str]] = ()
    findings: Sequence[Facts] = ()
    notes: Sequence[str] = ()
    causes: Sequence[Mapping[str, str]] = ()
    reporter: str = ""
    """The test that reports the failure of a shared fixture."""
    repeated: bool = False
    """Whether it only got the message of that failure, as another worker does."""
    message_is_section: bool = False
    subject: str = ""
    results: Sequence[Facts] = ()
    is_excused: bool = False
    is_left: bool = False


@dataclass
class Collector:
    """Makes a RunReport of test phases and events, which may arrive in any order from several workers."""

    began: float = field(default_factory=time.time)
    _tests: dict[str, TestRecord] = field(default_factory=dict)
    _checks: dict[str, list[CheckEvent]] = field(default_factory=dict)
    _faults: dict[str, list[FaultEvent]] = field(default_factory=dict)
    _steps: dict[str, list[StepEvent]] = field(default_factory=dict)
    _traffic: dict[str, list[TrafficEvent]] = field(default_factory=dict)
    _jobs: list[JobEvent] = field(default_factory=list)
    _clusters: dict[str, ClusterRecord] = field(default_factory=dict)
    _called: set[str] = field(default_factory=set)
    _problems: list[str] = field(default_factory=list)
    _shared: dict[str, tuple[Cause, ...]] = field(default_factory=dict)
    """The causes of each shared fixture's failure, by the test that reports it."""

    def add_phase(self, facts: PhaseFacts) -> None:
        """Add one phase of a test."""
        if facts.outcome == "rerun":  # pytest-rerunfailures tries it again
            facts = replace(facts, results=())
        test = self._tests.get(facts.nodeid) or TestRecord(facts.nodeid, "passed", began=facts.began)
        outcome = _outcome(test.outcome, facts)
        decides = outcome != test.outcome or (facts.outcome == "failed" and not test.message)
        named = f"{facts.phase}_seconds" if facts.phase in ("setup", "call", "teardown") else "call_seconds"
        causes = tuple(Cause(**cause) for cause in facts.causes)
        if facts.phase == "call":
            self._called.add(facts.nodeid)
        has_run = facts.nodeid in self._called or outcome != "passed"  # --setup-only calls no test
        if facts.reporter and not facts.repeated:
            self._shared[facts.reporter] = causes
        self._tests[facts.nodeid] = replace(
            test,
            outcome=outcome,
            finished=test.finished or (facts.phase not in ("setup", "call") and has_run),
            run_id=facts.run_id or test.run_id,
            worker=facts.worker or test.worker,
            headline=facts.headline if decides and facts.headline else test.headline,
            message="\n\n".join(filter(None, [test.message, facts.message])),
            evidence="\n\n".join(filter(None, [test.evidence, facts.evidence])),
            artifacts=facts.artifacts or test.artifacts,
            properties=tuple((str(name), str(value)) for name, value in facts.properties) or test.properties,
            findings=tuple(facts.findings) or test.findings,
            notes=(*test.notes, *facts.notes),
            causes=tuple(dict.fromkeys([*test.causes, *causes])) if facts.outcome == "failed" else test.causes,
            reporter=facts.reporter or test.reporter,
            message_is_section=test.message_is_section if test.message else facts.message_is_section,
            subject=facts.subject or test.subject,
            results=(*test.results, *map(Result.from_fields, facts.results)),
            is_excused=test.is_excused or facts.is_excused,
            is_left=test.is_left or facts.is_left,
            **{named: facts.seconds},  # type: ignore[arg-type]
        )
        self.add_events(facts.events, nodeid=facts.nodeid, in_setup=facts.phase == "setup")

    def add_events(self, events: Iterable[Facts], *, nodeid: str = "", in_setup: bool = False) -> None:
        """Add events of the test `nodeid`, or of no test."""
        for event in map(as_event, events):
            if isinstance(event, CheckEvent):
                self._checks.setdefault(nodeid, []).append(event)
            elif isinstance(event, FaultEvent):
                self._faults.setdefault(nodeid, []).append(event)
            elif isinstance(event, StepEvent):
                self._steps.setdefault(event.run_id, []).append(event)
            elif isinstance(event, TrafficEvent):
                self._traffic.setdefault(event.run_id, []).append(event)
            elif isinstance(event, JobEvent):
                self._jobs.append(event)
            else:
                self._clusters[event.run_id] = _after(self._clusters.get(event.run_id), event, nodeid, in_setup)

    def so_far(self, nodeid: str) -> TestRecord:
        """Return a test with the phases that were added."""
        test = self._tests[nodeid]
        return replace(test, causes=self._causes(test))

    def unseen(self) -> list[str]:
        """Return the lines that a run's outcome does not tell: the jobs' rows, and the checks that were not made."""
        checks = [check for some in self._checks.values() for check in some]
        unseen = [(check.name, check.why_not) for check in checks if not check.looked_at]
        if not unseen:
            return job_lines(self._jobs)

        return [*job_lines(self._jobs), *count_unseen(unseen, len(checks))]

    def _causes(self, test: TestRecord) -> tuple[Cause, ...]:
        if not (test.bad or test.reporter):
            return ()
        # A test fails without an error if its worker dies, or if it passes against a strict xfail.
        return self._shared.get(test.reporter) or test.causes or (Cause("test-failed", short(test.nodeid)),)

    def add_problem(self, problem: str) -> None:
        """Add an error that occurred outside of tests."""
        if problem not in self._problems:
            self._problems.append(problem)

    def report(
        self,
        *,
        outcome: RunOutcome,
        ended: float | None = None,
        artifacts: Path | None = None,
        settings: Sequence[str] = (),
        software: Mapping[str, str] | None = None,
        arguments: Sequence[str] = (),
    ) -> RunReport:
        """Return the report of a run that ended at `ended`, by default now.

        `artifacts` is the folder with the evidence of failed deployments.
        """
        tests = tuple(
            replace(
                test,
                outcome=test.outcome if test.finished or test.outcome != "passed" else "unfinished",
                checks=tuple(self._checks.get(nodeid, ())),
                faults=healed(self._faults.get(nodeid, ()), self._checks.get(nodeid, ())),
                causes=self._causes(test),
            )
            for nodeid, test in self._tests.items()
        )
        return RunReport(
            outcome=outcome,
            began=self.began,
            seconds=(time.time() if ended is None else ended) - self.began,
            tests=tests,
            clusters=tuple(
                replace(
                    _with_artifacts(cluster, artifacts),
                    steps=tuple(self._steps.get(cluster.run_id, ())),
                    traffic=tuple(self._traffic.get(cluster.run_id, ())),
                )
                for cluster in sorted(self._clusters.values(), key=lambda cluster: cluster.began)
            ),
            problems=tuple(self._problems),
            settings=tuple(settings),
            software=dict(software or {}),
            arguments=tuple(arguments),
            jobs=tuple(self._jobs),
        )


def _with_artifacts(cluster: ClusterRecord, artifacts: Path | None) -> ClusterRecord:
    folder = artifacts / cluster.run_id if artifacts else None
    if cluster.outcome != "failed" or folder is None or not folder.is_dir():
        return cluster
    return replace(cluster, artifacts=str(folder.absolute()))


def _outcome(before: Outcome, facts: PhaseFacts) -> Outcome:
    if facts.outcome == "failed":
        if before == "failed":
            return "failed"
        return "error" if facts.phase in ("setup", "teardown") else "failed"
    if facts.outcome == "skipped":
        return "xfailed" if facts.xfail else "skipped"
    if facts.phase == "call" and facts.xfail:
        return "xpassed"
    return before


def _after(cluster: ClusterRecord | None, event: ClusterEvent, nodeid: str, in_setup: bool) -> ClusterRecord:
    """Return a cluster's record after one more event."""
    known = cluster or ClusterRecord(event.run_id, "deploying", event.at, in_setup=in_setup)
    facts, since = event.facts, event.at - known.began
    if event.moment == "deploying":
        return replace(known, began=event.at, example=facts["example"], target=facts["target"], region=facts["region"])
    if event.moment == "ready":
        return replace(
            known,
            outcome="ready",
            ready_seconds=max(facts["timings"].values(), default=since),
            timings=facts["timings"],
            timeline=tuple(facts["timeline"]),
            images=tuple(facts["images"]),
            security=facts["security"],
        )
    if event.moment == "failed":
        return replace(
            known,
            outcome="failed",
            error=facts["error"],
            cause=facts.get("cause", ""),
            failed_seconds=since,
            failed_in=nodeid,
            timeline=tuple(facts.get("timeline", ())),
        )
    if event.moment == "state":
        # Keep the first and the last state, which show the changes.
        return replace(known, states=(*known.states[:1], facts))
    if event.moment == "hosts":
        return replace(known, sightings=(*known.sightings, {**facts, "at": event.at}))
    if event.moment == "kept":
        return replace(known, outcome="kept")
    # The failure stays the outcome after the cluster is destroyed.
    failed = known.outcome == "failed"
    return replace(known, outcome="failed" if failed else "destroyed", destroy_seconds=facts.get("seconds"))
