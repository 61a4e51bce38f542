"""The values of a report: a run, its clusters, and its tests with their checks, faults and healing."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from nomad_testkit.errors import Cause
from nomad_testkit.events import CheckEvent, FaultEvent, JobEvent, StepEvent, TrafficEvent
from nomad_testkit.results.result import Result

Outcome = Literal["passed", "failed", "error", "skipped", "xfailed", "xpassed", "unfinished"]
RunOutcome = Literal["passed", "failed", "interrupted", "nothing"]
ClusterOutcome = Literal["destroyed", "kept", "failed", "deploying", "ready"]

BAD: tuple[Outcome, ...] = ("failed", "error")
_HOST = re.compile(r"\bi-[0-9a-f]{8,17}\b")


@dataclass(frozen=True)
class Healing:
    """A check that held again after a fault."""

    check: str
    wanted: str
    seconds: float
    since: Literal["begun", "undone"]
    """Whether `seconds` count from the beginning of the fault or from its end."""


@dataclass(frozen=True)
class FaultRecord:
    """A fault and the checks that held again during and after it; all times are in seconds."""

    run_id: str
    what: str
    began: float
    seconds: float
    """How long it lasted."""
    undo_seconds: float
    left: tuple[str, ...] = ()
    healed: tuple[Healing, ...] = ()

    @property
    def kind(self) -> str:
        """The fault without its host.

        >>> FaultRecord("nt-1", "kill nomad on i-0123456789abcdef0", 0, 3, 1).kind
        'kill nomad'
        >>> FaultRecord("nt-1", "partition: i-0123456789abcdef0 | i-1123456789abcdef0", 0, 3, 1).kind
        'partition'
        """
        return re.sub(r"\s+", " ", re.sub(rf"\s+(on|from|of|to)?\s*{_HOST.pattern}.*", "", self.what)).strip(" :")


@dataclass(frozen=True)
class TestRecord:
    """One test; times are in seconds, `began` since the epoch."""

    __test__ = False

    nodeid: str
    outcome: Outcome
    began: float = 0.0
    setup_seconds: float = 0.0
    call_seconds: float = 0.0
    teardown_seconds: float = 0.0
    finished: bool = False
    """Whether all of its phases have been reported."""
    run_id: str = ""
    """The run of the cluster that it used; empty for a test without one."""
    worker: str = ""
    headline: str = ""
    """Why it failed or was skipped, in a few lines."""
    message: str = ""
    """pytest's whole failure report."""
    evidence: str = ""
    """The section that nomad_testkit adds to it."""
    artifacts: str = ""
    """The folder with the evidence; empty if none was collected."""
    checks: tuple[CheckEvent, ...] = ()
    faults: tuple[FaultRecord, ...] = ()
    properties: tuple[tuple[str, str], ...] = ()
    findings: tuple[Mapping[str, Any], ...] = ()
    """Entries of an audit, as `Entry.describe` returns them."""
    notes: tuple[str, ...] = ()
    """The notes of its error, such as a remedy."""
    command: str = ""
    """What runs it again, if that is not pytest."""
    causes: tuple[Cause, ...] = ()
    """Why it failed; two tests fail in the same way if their causes have a key in common."""
    reporter: str = ""
    """If a shared fixture failed: the test that reports this failure for all, which may be this one."""
    message_is_section: bool = False
    """Whether `message` begins with the section about the cluster, verdict first, since no user code failed."""
    subject: str = ""
    """Its name in results, which does not depend on where the package is installed."""
    results: tuple[Result, ...] = ()
    """What it has judged."""
    is_excused: bool = False
    """Whether it was skipped only for what this machine is missing."""
    is_left: bool = False
    """Whether a review has left it to the night."""

    @property
    def bundled_module(self) -> str:
        """The name of its module, such as ``test_rollout``; empty for a test of the project."""
        module = self.subject.partition("::")[0]
        return module if module.isidentifier() else ""

    @property
    def bad(self) -> bool:
        """Whether it makes the run fail."""
        return self.outcome in BAD

    @property
    def seconds(self) -> float:
        """The duration of all phases."""
        return self.setup_seconds + self.call_seconds + self.teardown_seconds


@dataclass(frozen=True)
class ClusterRecord:
    """One cluster; times are in seconds, `began` since the epoch. States are the facts of `cluster_state`."""

    run_id: str
    outcome: ClusterOutcome
    began: float
    example: str = ""
    target: str = ""
    region: str = ""
    error: str = ""
    """Why its deployment failed; `cause` says it in one line."""
    cause: str = ""
    ready_seconds: float | None = None
    failed_seconds: float | None = None
    destroy_seconds: float | None = None
    timings: Mapping[str, float] = field(default_factory=dict)
    timeline: Sequence[Mapping[str, Any]] = ()
    images: tuple[str, ...] = ()
    security: bool = False
    artifacts: str = ""
    states: tuple[Mapping[str, Any], ...] = ()
    in_setup: bool = False
    """Whether a fixture deployed it, rather than a test."""
    failed_in: str = ""
    """The test during which its deployment failed."""
    steps: tuple[StepEvent, ...] = ()
    traffic: tuple[TrafficEvent, ...] = ()
    sightings: tuple[Mapping[str, Any], ...] = ()
    """The hosts and elections that `note_hosts` saw, each time with its `at`."""

    @property
    def versions(self) -> dict[str, tuple[str, ...]]:
        """All versions of the agents in any state, by ``consul`` and ``nomad``."""
        by_agent: dict[str, set[str]] = {}
        for state in self.states:
            for agent, versions in state.get("versions", {}).items():
                by_agent.setdefault(str(agent), set()).update(map(str, versions))
        return {agent: tuple(sorted(versions)) for agent, versions in by_agent.items()}


@dataclass(frozen=True)
class Origin:
    """Where the tested code is from; unknown facts are empty."""

    commit: str = ""
    branch: str = ""
    job: str = ""
    """The URL of the CI job."""


@dataclass(frozen=True)
class ExampleRow:
    """One of the examples of a night."""

    name: str
    infrastructure: str
    outcome: Literal["passed", "failed", "not judged"]
    cause: str
    seconds: float
    report: str
    """The path of its page; empty without one."""


@dataclass(frozen=True)
class RunReport:
    """One run of tests."""

    outcome: RunOutcome
    began: float
    seconds: float
    tests: tuple[TestRecord, ...] = ()
    clusters: tuple[ClusterRecord, ...] = ()
    problems: tuple[str, ...] = ()
    """Errors outside of tests: files that could not be collected, workers that died."""
    settings: tuple[str, ...] = ()
    software: Mapping[str, str] = field(default_factory=dict)
    arguments: tuple[str, ...] = ()
    """The options of pytest with which a test can be run again."""
    package: str = ""
    """The package whose tests ran, if it was named with --pyargs."""
    origin: Origin = Origin()
    since_last: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """By run id, how a cluster differs from the last comparable one."""
    jobs: tuple[JobEvent, ...] = ()
    substitutions: tuple[str, ...] = ()
    """What was substituted or only simulated, and so not tested."""
    planned: tuple[str, ...] = ()
    """The subjects of the tests that a whole night has."""
    failures: tuple[Result, ...] | None = None
    """Those of a night's verdict; None outside a night."""
    examples: tuple[ExampleRow, ...] = ()
    """Those of a night with several; the first is the one of this report."""

    def count(self, *outcomes: Outcome) -> int:
        """Return the number of tests with these outcomes."""
        return sum(test.outcome in outcomes for test in self.tests)

    @property
    def checks(self) -> int:
        """The number of checks that were looked at."""
        return sum(check.looked_at for test in self.tests for check in test.checks)

    @property
    def unseen(self) -> int:
        """The number of checks that could not be made from there."""
        return sum(not check.looked_at for test in self.tests for check in test.checks)

    @property
    def checks_as_wanted(self) -> int:
        """The number of checks that held, or that failed as expected in a test that passed."""
        return sum(check.held or (check.looked_at and not test.bad) for test in self.tests for check in test.checks)

    def tests_of(self, run_id: str) -> tuple[TestRecord, ...]:
        """Return the tests that used a cluster."""
        return tuple(test for test in self.tests if test.run_id == run_id)


def healed(faults: Iterable[FaultEvent], checks: Iterable[CheckEvent]) -> tuple[FaultRecord, ...]:
    """Match the faults of a test with the checks that held again, in the order in which they did.

    The time of a check that began during a fault counts from the fault's beginning. That of a later check counts from
    the fault's end, unless another fault began before. A check that began before the fault, such as a workload, does
    not count, and neither does a check of the other agent.
    """
    ordered = sorted(faults, key=lambda fault: fault.began)
    held = [check for check in checks if check.held]
    records = []
    for fault in ordered:
        undone = fault.ended + fault.undo_seconds
        following = min((other.began for other in ordered if other.began >= undone), default=float("inf"))
        healings = []
        for check in held:
            if not _about(fault, check):
                continue
            if fault.began <= check.began < fault.ended:
                seconds = check.began + check.seconds - fault.began
                healings.append(Healing(check.name, check.wanted, seconds, "begun"))
            elif undone <= check.began < following:
                seconds = check.began + check.seconds - undone
                healings.append(Healing(check.name, check.wanted, seconds, "undone"))
        healings.sort(key=lambda healing: healing.seconds + (0.0 if healing.since == "begun" else undone - fault.began))
        lasted = fault.ended - fault.began
        records.append(
            FaultRecord(
                fault.run_id, fault.what, fault.began, lasted, fault.undo_seconds, tuple(fault.left), tuple(healings)
            )
        )
    return tuple(records)


def _about(fault: FaultEvent, check: CheckEvent) -> bool:
    agents, checked = ({agent for agent in ("consul", "nomad") if agent in text} for text in (fault.what, check.name))
    return not agents or not checked or bool(agents & checked)


def healing_times(faults: Iterable[FaultRecord]) -> dict[str, float]:
    """Return the longest time until each kind of check held again after each kind of fault.

    >>> led = Healing("Leader", "a leader", 2, "begun")
    >>> healing_times([FaultRecord("nt-1", "kill nomad on i-0123456789abcdef0", 0, 3, 1, (), (led,))])
    {'kill nomad: undone': 1, 'kill nomad: Leader': 2}
    """
    longest: dict[str, float] = {}
    for fault in faults:
        figures = [("undone", fault.undo_seconds), *((healing.check, healing.seconds) for healing in fault.healed)]
        for name, seconds in figures:
            key = f"{fault.kind}: {name}"
            longest[key] = max(longest.get(key, 0.0), seconds)
    return longest
