"""Events of clusters for listeners such as the report: checks, faults, steps, traffic, jobs, and the cluster's life."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Literal

Moment = Literal["deploying", "ready", "failed", "state", "hosts", "kept", "destroyed"]

Progress = Callable[[str], None]
"""Takes one line of progress for the user."""


@dataclass(frozen=True, slots=True)
class CheckEvent:
    """The result of a check; times are in seconds, `began` since the epoch.

    >>> CheckEvent("nt-1", "RaftPeers", "3 peers", "3 peers", True, began=0.0, seconds=1.5).held
    True
    """

    run_id: str
    name: str
    """The check's class, and its agent if it has one: ``LeaderReelected consul``."""
    wanted: str
    seen: str
    """What was seen last, and on which host."""
    held: bool
    began: float
    seconds: float
    """Seconds until it held for good, or until the wait ended."""
    tries: int = 1
    looked_at: bool = True
    """False for a check that could not be made from here, which says nothing about the cluster."""
    why_not: str = ""
    """Why it was not looked at, such as ``needs SSH``."""
    subject: str = ""
    """The name without hosts, if `name` has some."""


@dataclass(frozen=True, slots=True)
class FaultEvent:
    """A fault that has been undone; it lasted from `began` to `ended`, in seconds since the epoch."""

    run_id: str
    what: str
    """The fault, such as ``kill nomad on i-0a1b``."""
    began: float
    ended: float
    undo_seconds: float
    """Seconds until it was undone, including the replacement of an instance."""
    left: tuple[str, ...] = ()
    """What could not be undone."""


@dataclass(frozen=True, slots=True)
class StepEvent:
    """A step of an operation, from `began` to `ended`, in seconds since the epoch. Steps may contain others."""

    run_id: str
    what: str
    """Such as ``replace servers-0``."""
    began: float
    ended: float
    hosts: tuple[str, ...] = ()
    """The instance ids of the hosts that it changes."""
    drain: bool = False
    """Whether it is the drain of `hosts`."""
    failed: bool = False
    fault: bool = False
    """Whether it is a fault under way; a FaultEvent reports its end."""


@dataclass(frozen=True, slots=True)
class TrafficEvent:
    """The requests to a service from `began` to `ended`, in seconds since the epoch."""

    run_id: str
    service: str
    began: float
    ended: float
    sent: int
    longest_gap: float
    """The most seconds without a successful response."""
    summary: str
    outages: tuple[Mapping[str, Any], ...] = ()
    """Losses in close succession with the same `cause`, `instance` and `step`: their `count`, `began` and `ended`."""
    undrained: tuple[str, ...] = ()
    """The allocations that went down with hosts that were not drained."""

    @property
    def lost(self) -> int:
        """The number of lost requests."""
        return sum(outage["count"] for outage in self.outages)


@dataclass(frozen=True, slots=True)
class JobEvent:
    """The verdict on one of a project's jobs; `before` and `after` are ``works``, ``fails`` or ``not judged``."""

    run_id: str
    job: str
    file: str
    """Empty for a job that ran in the cluster already."""
    change: str
    """What it went through, such as ``rollout``; empty if it was only run, and then `before` is empty too."""
    before: str
    after: str
    cause: str
    failed: bool = False
    """Whether it fails the test."""
    warnings: tuple[str, ...] = ()
    """What the servers say about its file; after a change, what is new, such as a loss of data."""
    runs_only_once: bool = False
    statuses: Mapping[str, int] = field(default_factory=dict)
    """The highest HTTP status of each of its pages, by the name of the request."""
    failures: tuple[str, ...] = ()
    """How it has failed, or why it is not judged, without what differs between deployments."""
    reached: Mapping[str, bool] = field(default_factory=dict)
    """Whether other hosts reach each of its ports; empty after a change, which requires that itself."""
    extent: int = 1
    """If it fails, how many of its allocations or ports do."""
    reason: str = ""
    """The core of `cause`, if it has failed; also if that is not judged, since it may be the test's fault."""
    has_crashed: bool = False
    remedy: str = ""
    obstacle: str = ""
    """If a registry keeps it from being judged: what is wrong, a colon, and the registry's own words."""
    is_excused: bool = False
    """Whether it has failed, and is not judged since that may be the test's fault."""
    unprovided: tuple[str, ...] = ()
    """The keys, variables, secrets and services that it reads, and that nothing but a placeholder provides."""
    why_fresh: str = ""
    """In a review, why an edited job was not tested as an update."""
    failures_on_base: tuple[str, ...] = ()
    """In a review, the values of the failure of its base's version."""

    @property
    def is_judged(self) -> bool:
        """Whether the test has shown all that it can about the job. One that fails before a change is not run again."""
        return self.after != "not judged" or self.before == "fails" or (self.before == "works" and self.runs_only_once)


@dataclass(frozen=True, slots=True)
class ClusterEvent:
    """A moment in the life of a cluster; `facts` are of JSON types and hold no secret."""

    run_id: str
    moment: Moment
    facts: Mapping[str, Any] = field(default_factory=dict)
    at: float = field(default_factory=time.time)
    """Seconds since the epoch."""


@dataclass(frozen=True, slots=True)
class WaitEvent:
    """What `require` still waits for, after each try; the last one of a wait has an empty `seen`."""

    run_id: str
    seen: str
    seconds: float
    """Seconds until it gives up."""


Event = CheckEvent | FaultEvent | StepEvent | TrafficEvent | JobEvent | ClusterEvent
Listener = Callable[[Event | WaitEvent], None]
_listeners: list[Listener] = []
_under_way: dict[object, StepEvent] = {}


def emit(event: Event | WaitEvent) -> None:
    """Send an event to all listeners; callable from any thread."""
    for listener in tuple(_listeners):
        listener(event)


def has_listeners() -> bool:
    """Return whether there is a listener, so that reading a cluster's state is worthwhile."""
    return bool(_listeners)


def listen(listener: Listener) -> Callable[[], None]:
    """Register a listener for all events of this process, and return the function that removes it. It must not raise.

    >>> heard = []
    >>> stop = listen(heard.append)
    >>> emit(ClusterEvent("nt-1", "destroyed"))
    >>> stop()
    >>> heard[0].moment
    'destroyed'
    """
    _listeners.append(listener)
    return lambda: _listeners.remove(listener)


@contextmanager
def under_way(step: StepEvent) -> Iterator[None]:
    """List a step in `steps_under_way` while the block runs; its event comes only at its end."""
    key = object()
    _under_way[key] = step
    try:
        yield
    finally:
        del _under_way[key]


def steps_under_way(run_id: str) -> list[StepEvent]:
    """Return the steps and faults of a cluster that have not ended, as if they ended now."""
    return [replace(step, ended=time.time()) for step in tuple(_under_way.values()) if step.run_id == run_id]
