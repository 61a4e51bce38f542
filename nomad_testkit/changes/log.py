"""What a test has done to a cluster: its actions, its faults, and the hosts whose agents have yet to respond.

Consul does not record when a check last ran, and the hosts' clocks need not agree. So a result is known to be newer
than an action only once enough time has passed. All times are on this machine's monotonic clock.
"""

import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from enum import Enum, auto
from typing import Protocol

from nomad_testkit.changes.outages import Outage

_is_acting: ContextVar[bool] = ContextVar("is_acting", default=True)


class _Host(Protocol):
    @property
    def instance_id(self) -> str: ...


class _Job(Protocol):
    id: str

    @property
    def namespace(self) -> str: ...


def changes_hosts[T](operation: T) -> T:
    """Mark a function or class, so that a test whose code refers to it has the cluster to itself from its start."""
    operation._changes_hosts = True  # type: ignore[attr-defined]
    return operation


@contextmanager
def not_acting() -> Iterator[None]:
    """Note no command and no write of the block as an action: it only observes, or it notes its effect itself."""
    token = _is_acting.set(False)
    try:
        yield
    finally:
        _is_acting.reset(token)


class Progress(Enum):
    """How far Nomad has carried out a job's verb."""

    UNDER_WAY = auto()
    """It still starts or stops tasks."""
    WORKING = auto()
    """A batch job runs, and may have another effect when it ends."""
    DONE = auto()


@dataclass(eq=False)
class Verb:
    """The last action on one job, whose effect comes later than the request."""

    job: _Job
    requested_at: float
    index: float
    """The allocations that Nomad has created at this Raft index or later are newer than the verb."""
    is_submission: bool
    progress: Progress = Progress.UNDER_WAY
    progressed_at: float = 0.0
    """When a check first saw that progress."""
    is_of_this_test: bool = True
    """That of an earlier test concerns only its own job."""


class ChangeLog:
    """What this process has done to one cluster. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._acted_at = -math.inf
        self._acted_on: dict[str, float] = {}
        self._exposed_at = -math.inf
        self._lasting_exposures: set[int] = set()
        self._verbs: dict[tuple[str, str], Verb] = {}
        self._outages: list[Outage] = []
        self._faults: set[int] = set()
        self._latest = -1
        self._touched: dict[str, int] = {}
        self.reported: set[str] = set()
        """The ids of hosts whose failure has been reported; it must not count against the next server too."""
        self.had_agent_token: dict[str, bool] = {}
        """By the id of its host, whether a Consul agent had an accepted token before the first action."""
        self.before_change: Callable[[], None] = lambda: None
        """Waits until no other test uses the cluster; the plugin sets it for pytest-xdist's workers."""

    def begin_test(self) -> None:
        """Forget the actions so far, so that a test that has not acted waits for nothing."""
        with self._lock:
            self._acted_at, self._acted_on, self._exposed_at = -math.inf, {}, -math.inf
            for verb in self._verbs.values():
                verb.is_of_this_test = False

    # -- actions

    def note_action(self) -> None:
        """Note that a command, a request or a write has just ended. It may have changed any job."""
        if _is_acting.get():
            self._acted_at = time.monotonic()

    def note_exposure(self) -> None:
        """Note that the test has the means to act unseen from now on, such as the environment for a subprocess."""
        self._exposed_at = time.monotonic()
        self.note_action()

    def was_exposed_since(self, moment: float) -> bool:
        """Return whether `note_exposure` was called at that time or later."""
        return self._exposed_at >= moment

    def keep_exposed(self) -> Callable[[], None]:
        """Let later tests act unseen too, until the returned function is called."""
        with self._lock:
            self._lasting_exposures.add(number := max(self._lasting_exposures, default=0) + 1)
        return lambda: self._lasting_exposures.discard(number)

    def note_unseen_actions(self) -> None:
        """Note an action if a subprocess or a lasting fault may just have had an effect."""
        if self._exposed_at > -math.inf or self._lasting_exposures or self._faults:
            self.note_action()

    def note_action_on(self, hosts: Iterable[_Host]) -> None:
        """Note an action that affects only what runs on some hosts."""
        with self._lock:
            self._acted_on |= dict.fromkeys((host.instance_id for host in hosts), time.monotonic())

    def acted_at(self) -> float:
        """Return the time of the last `note_action`; minus infinity without one."""
        return self._acted_at

    def acted_on(self, find_host: Callable[[], str | None]) -> float:
        """Do as `acted_at` for one host. `find_host` is called only if needed, and returns its id, or None for any."""
        with self._lock:
            times = dict(self._acted_on)
        if times and (host := find_host()) is not None:
            return times.get(host, -math.inf)
        return max(times.values(), default=-math.inf)

    def note_verb(self, job: _Job, *, index: float = math.inf, is_submission: bool = False) -> None:
        """Note that Nomad has accepted a change of a job; see `Verb`."""
        with self._lock:
            self._verbs[job.namespace, job.id] = Verb(job, time.monotonic(), index, is_submission)

    def note_purge(self, job: _Job) -> None:
        """Note that a job is gone, and with it all its tasks."""
        with self._lock:
            self._verbs.pop((job.namespace, job.id), None)
        self.note_action()

    def verbs(self) -> list[Verb]:
        """List the last verb of each job."""
        with self._lock:
            return list(self._verbs.values())

    def last_verb(self, job: _Job) -> Verb | None:
        """Return the last verb of a job; None if this process has neither submitted nor changed it."""
        with self._lock:
            return self._verbs.get((job.namespace, job.id))

    # -- faults

    def fault(self) -> Callable[[], None]:
        """Record a fault that lasts until the returned function is called. Its start and its end are actions."""
        with self._lock:
            self._faults.add(number := self._next())
        self.note_action()

        def end() -> None:
            self._faults.discard(number)
            self.note_action()

        return end

    def note_outage(self, outage: Outage) -> None:
        """Note what a fault has cut off."""
        with self._lock:
            self._outages.append(outage)

    def outages(self) -> list[Outage]:
        """List the outages that have begun and are not over. Finding that out may take requests."""
        with self._lock:
            begun = [outage for outage in self._outages if outage.begins_at <= time.monotonic()]
        over = [outage for outage in begun if outage.is_over()]
        with self._lock:
            self._outages = [outage for outage in self._outages if outage not in over]
        return [outage for outage in begun if outage not in over]

    def _next(self) -> int:
        self._latest += 1
        return self._latest

    def from_now_on(self) -> Callable[[], bool]:
        """Return a function that tells whether a fault or an operation has touched the cluster since this call."""
        with self._lock:
            before, has_fault = self._latest, bool(self._faults)
        return lambda: has_fault or self._latest != before

    # -- the hosts that a fault or an operation has left

    def touch(self, hosts: Iterable[_Host]) -> None:
        """Record that what the servers know of some hosts may be out of date."""
        hosts = list(hosts)
        self.note_action_on(hosts)
        with self._lock:
            self._touched |= dict.fromkeys((host.instance_id for host in hosts), self._next())

    def pending(self) -> Mapping[str, int]:
        """Return the ids of the touched hosts, for `settle`; none during a fault, when agents may well be silent."""
        with self._lock:
            return {} if self._faults else dict(self._touched)

    def settle(self, pending: Mapping[str, int]) -> None:
        """Forget hosts of `pending`, unless they were touched again since. Only now do their agents report again."""
        with self._lock:
            self._touched = {host: last for host, last in self._touched.items() if pending.get(host) != last}
            self._acted_on |= dict.fromkeys(pending.keys() & self._acted_on.keys(), time.monotonic())

    def forget(self, hosts: Iterable[_Host]) -> None:
        """Forget hosts that the caller judges itself."""
        with self._lock:
            for host in hosts:
                self._touched.pop(host.instance_id, None)
