"""Follow a task after a crash, until it stays up or is known to be in a crash loop."""

import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from nomad_testkit.jobs.task_runs import MIN_HEALTHY_TIME, Task, TaskRun, YoungRun
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Broken, Ok, Pending

logger = logging.getLogger(__name__)
"""The pytest plugin puts its lines into the summary."""

_LEAST_ATTEMPTS = 2
"""Nomad's default. A task with fewer restarts may still recover by being rescheduled."""


@dataclass
class Recovery:
    """One task of one instance of a group, in whichever allocation. Times are on this machine's monotonic clock."""

    failure: Broken
    """Its first crash, which a test gets unless it recovers."""
    crashes: set[tuple[str, int]]
    """The allocation and the start of each run that has crashed."""
    give_up_at: float
    as_young: Callable[[Task], YoungRun]
    has_ended: bool = False
    """Whether it has recovered for good, and needs no more watching."""
    _young: YoungRun | None = None
    _is_reported: bool = False

    def look(
        self, tasks: Sequence[Task], now: float, longest: float, is_excused: Callable[[TaskRun], bool]
    ) -> Ok[None] | Pending | Broken:
        """Judge the task by its states in its allocations, oldest first. A check is content after `longest` seconds."""
        if not tasks:  # somebody has scaled it away, or replaced its version
            return self._recovered(for_good=True) if self._young else self.failure
        has_crashed_again = False
        for task, run in self._runs_since_last_crash(tasks):
            if run.end and (is_excused(run) or not task.has_crashed(run)):
                return self._recovered(for_good=True)
            if run.end:
                self.crashes.add((task.allocation["ID"], run.started))
                has_crashed_again = True

        task = tasks[-1]
        if not task.is_running:
            self._young = None
        elif not self._young or self._young.started != task.runs[-1].started:
            self._young = self.as_young(task)
        if self._young and self._young.ripe_at(max(longest, MIN_HEALTHY_TIME)) <= now:
            return self._recovered(for_good=self._young.ripe_at(math.inf) <= now)
        if (has_crashed_again or not self._young) and self._is_hopeless(task, now):
            return self.failure
        return Pending(f"task {task.spec['Name']} of {task.allocation['Name']} has crashed, and has yet to stay up")

    def _runs_since_last_crash(self, tasks: Sequence[Task]) -> list[tuple[Task, TaskRun]]:
        """The clocks of hosts differ, so only the order of the runs tells."""
        runs: list[tuple[Task, TaskRun]] = []
        for task in tasks:
            for run in task.runs:
                if (task.allocation["ID"], run.started) in self.crashes:
                    runs.clear()
                else:
                    runs.append((task, run))
        return runs

    def _is_hopeless(self, task: Task, now: float) -> bool:
        attempts = (task.spec.get("RestartPolicy") or {}).get("Attempts") or 0
        is_loop = len(self.crashes) > max(attempts, _LEAST_ATTEMPTS)
        is_given_up = task.has_failed and not task.is_rescheduled
        return is_loop or is_given_up or now > self.give_up_at

    def _recovered(self, *, for_good: bool) -> Ok[None]:
        if not self._is_reported:
            logger.warning("a task has recovered: %s", redact(self.failure.reason.partition("\n")[0]))
        self._is_reported, self.has_ended = True, for_good
        return Ok(None)
