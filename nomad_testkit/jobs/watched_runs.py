"""Which runs of a job's tasks a test has relied on, and which of them have yet to outlive their `min_healthy_time`."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from nomad_testkit.jobs.task_runs import Json, Task, TaskKey, TaskRun, YoungRun


@dataclass(frozen=True)
class _Known:
    """The run of each task that the test has relied on is known."""


@dataclass(frozen=True)
class _Relied:
    """The test has seen the job run, and no wait has looked at its tasks since."""

    at: float


@dataclass(frozen=True)
class _Starting:
    """The test has seen the job run, but some of its tasks have not started. Every later run counts."""

    at: float
    unstarted: frozenset[TaskKey]
    last_starts: Mapping[TaskKey, int]


class WatchedRuns:
    """The runs of one job whose crash would count. Times are on this machine's monotonic clock."""

    def __init__(self, as_young: Callable[[Task], YoungRun]) -> None:
        self._as_young = as_young
        self._state: _Known | _Relied | _Starting = _Known()
        self._young: dict[TaskKey, YoungRun] = {}
        self.has_new_tasks = False
        """Whether all earlier runs of the current version count too, since no wait has looked at them yet."""

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to watch."""
        return isinstance(self._state, _Known) and not self._young

    def rely(self, now: float) -> None:
        """Note that the test has seen the job run."""
        self._state = replace(self._state, at=now) if isinstance(self._state, _Starting) else _Relied(now)

    def clear(self) -> None:
        """Watch no run, until the test relies on the job again."""
        self._state, self._young = _Known(), {}

    def of(self, task: Task, spec: Json) -> list[TaskRun]:
        """List the watched runs of a task; `spec` is the job as Nomad has it."""
        runs = []
        if self.has_new_tasks and not isinstance(self._state, _Known):
            # An update in place keeps the events of the version before.
            runs += [run for run in task.runs if run.started >= spec["SubmitTime"]]
        if young := self._young.get(task.key):
            # Its own events may be gone by now, after many restarts.
            runs += [run for run in task.runs if run.started >= young.started][:1]
        elif isinstance(self._state, _Starting):
            runs += [run for run in task.runs if run.started > self._state.last_starts.get(task.key, 0)][:1]
        return runs

    def see(self, tasks: Sequence[Task], now: float, *, expects_tasks: bool) -> None:
        """Keep the runs that go on and are still young; if the test has relied on the job anew, add all such runs."""
        state, wanted = self._state, [task for task in tasks if task.is_wanted]
        still_young = {}
        for task in (task for task in wanted if task.is_running):
            young = self._young.get(task.key)
            if young is None or young.started != task.runs[-1].started:
                young = None if isinstance(state, _Known) else self._as_young(task)
            if young and young.ripe_at(math.inf) > now:
                still_young[task.key] = young
        self._young = still_young
        if isinstance(state, _Known):
            return

        self.has_new_tasks = False
        # A group's service is registered before its tasks start, and that of an earlier version stays for a while.
        unstarted = frozenset(task.key for task in wanted if task.is_due)
        if unstarted or (expects_tasks and not tasks):
            last_starts = {task.key: task.runs[-1].started for task in tasks if task.runs}
            self._state = _Starting(state.at, unstarted, last_starts)
        else:
            self._state = _Known()

    def awaits_start_of(self, task: Task) -> bool:
        """Return whether a task had not started at the last look, although the test relies on it."""
        return isinstance(self._state, _Starting) and task.key in self._state.unstarted

    def awaits_starts(self, now: float, patience: float) -> bool:
        """Return whether tasks have yet to start, and the test has relied on them less than `patience` seconds ago."""
        return isinstance(self._state, _Starting) and now - self._state.at < patience

    def has_young(self, now: float, longest: float) -> bool:
        """Return whether a run has yet to outlive its `min_healthy_time`, or else `longest` seconds."""
        return any(young.ripe_at(longest) > now for young in self._young.values())
