"""Watch the tasks of a job until they have outlived their `min_healthy_time`.

A task that is about to crash runs for a moment too, so one look at a job proves nothing. Nomad's deployments do not
help: system jobs have none before 1.11, and neither has an allocation that replaces a lost one.
"""

import math
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from nomad_testkit.errors import AgentApiError, Cause, CheckFailed, WaitTimeout, stable
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.recovery import Recovery
from nomad_testkit.jobs.task_events import last_event
from nomad_testkit.jobs.task_output import read_output
from nomad_testkit.jobs.task_runs import SECOND, Json, Task, TaskRun, YoungRun, is_batch, tasks_of
from nomad_testkit.jobs.watched_runs import WatchedRuns
from nomad_testkit.results.values import value_of
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, either, wait_until

_REMEDY = "If the test expects crashes, submit the job with may_crash=True."
PATIENCE = 60.0
"""Seconds for which Nomad may fail to respond, as during an election, or a task to start or to recover."""


@dataclass(frozen=True)
class _TestInControl:
    """The test's own code has run since the last look, and may have caused a crash."""


@dataclass(frozen=True)
class _Waiting:
    """A wait has looked at the job already."""

    spec: Json
    """The job as Nomad has it."""


@dataclass(frozen=True)
class _CrashSaved:
    """The next wait has to report a crash, although Nomad may no longer show it."""

    crash: Broken


class CrashWatch:
    """The runs of one job that a test has relied on, and that still have to prove themselves.

    A crash counts if it happens during a wait. One that has happened while the test was in control counts unless the
    test may have caused it, with a fault or a signal.
    """

    def __init__(self, job: BaseJob, *, may_crash: bool | None) -> None:
        self._job = job
        self.may_crash = may_crash
        """True if the test expects crashes, False if it allows none, and None if a task may recover from them."""
        self.is_disturbed: Callable[[], bool] = bool
        """Returns whether a fault or an operation has touched the cluster since the job was submitted."""
        self.block_began: float | None = None
        """When the `with` block began whose end waits for all that is left; None for a job that was only found."""
        self._state: _TestInControl | _Waiting | _CrashSaved = _TestInControl()
        self._runs = WatchedRuns(self._as_young)
        self._recoveries: dict[tuple[str, ...], Recovery] = {}
        """The tasks that have crashed, by their slots."""

    def note_submission(self) -> None:
        """Note that the test is about to submit the job, for the duration of a `with` block."""
        self.block_began = time.monotonic()
        self.note_change()

    def note_dispatch(self, parent: CrashWatch) -> None:
        """Note that the test has started the job as a child of another, whose `with` block then covers it."""
        self.block_began = parent.block_began
        self.note_change()

    def note_update(self) -> None:
        """Note that the test has submitted another version."""
        self.forget()
        self.note_change()

    def note_change(self) -> None:
        """Note that the test has started tasks without an update. The tasks that stay are watched as before."""
        self._runs.has_new_tasks = True

    def save_crash(self) -> None:
        """Keep a crash that has happened so far for the next wait: stopping or scaling the job would hide it."""
        with suppress(AgentApiError):  # the request that follows reports it
            seen = self.look(0)
            if self._recoveries:
                seen = watch([self], 0).get(self, seen)
            if isinstance(seen, Broken):
                self._state = _CrashSaved(seen)
        self.end_wait()

    def rely(self) -> None:
        """Note that the test has seen the job run, so that the next wait watches its tasks."""
        self._runs.rely(time.monotonic())

    def forget(self) -> None:
        """Watch nothing more: the test has been told that the job fails."""
        self._runs.clear()
        self._state, self._recoveries = _TestInControl(), {}

    def end_wait(self) -> None:
        """Note that the test is in control again."""
        if isinstance(self._state, _Waiting):
            self._state = _TestInControl()

    def look(self, longest: float) -> Ok[None] | Pending | Broken:
        """Look once whether each run has outlived its `min_healthy_time`, or else `longest` seconds.

        Raises AgentApiError.
        """
        state = self._state
        if isinstance(state, _CrashSaved):
            self.forget()
            return state.crash
        if self.may_crash or (self._runs.is_empty and not self._recoveries):
            return Ok(None)

        is_first = isinstance(state, _TestInControl)
        asked_at = time.monotonic()
        can_wait_until_end = self.block_began is not None and longest != math.inf
        try:
            spec = state.spec if isinstance(state, _Waiting) else self._job.nomad.find_job(self._job.id)
            allocations = self._job.nomad.job_allocations(self._job.id)
        except AgentApiError:
            if is_first and can_wait_until_end:  # a service can be healthy while a fault silences Nomad
                return Ok(None)
            raise
        if not spec or spec["Stop"]:
            self.forget()
            return Ok(None)

        self._state = _Waiting(spec)
        tasks = list(tasks_of(spec, allocations))
        seen = self._crashes(spec, tasks, asked_at, longest, is_first=is_first)
        if isinstance(seen, Broken):
            self.forget()
            self._runs.has_new_tasks = False
            return seen
        self._runs.see(tasks, asked_at, expects_tasks=self._job.count > 0 and not self._job.launches)
        if isinstance(seen, Pending):
            return seen
        if can_wait_until_end and is_batch(spec):  # the test may need it before it completes
            return Ok(None)
        return self._progress(asked_at, longest)

    def _progress(self, asked_at: float, longest: float) -> Ok[None] | Pending:
        """Return what is left to watch of a job that has not crashed."""
        if self._runs.awaits_starts(asked_at, min(longest, PATIENCE)):
            return Pending(f"the tasks of {self._job.id} have not all started yet")
        if self._runs.has_young(asked_at, longest):
            return Pending(f"the tasks of {self._job.id} have not outlived their min_healthy_time yet")
        return Ok(None)

    def _crashes(
        self, spec: Json, tasks: Sequence[Task], now: float, longest: float, *, is_first: bool
    ) -> Ok[None] | Pending | Broken:
        """Judge the crashes so far; pending while a task has yet to recover."""
        is_after_fault = is_first and self.is_disturbed()

        def is_excused(run: TaskRun) -> bool:
            return is_after_fault or (is_first and run.was_killed)

        crashes = [(run, task) for task in tasks for run in self._runs.of(task, spec) if task.has_crashed(run)]
        crashes = [(run, task) for run, task in crashes if not is_excused(run)]
        crashes.sort(key=lambda crash: crash[0].started + crash[0].seconds * SECOND)
        if crashes and self.may_crash is False:
            return self._crashed(*crashes[0])
        for run, task in crashes:
            if task.slot not in self._recoveries:
                known = {(other.allocation["ID"], one.started) for one, other in crashes if other.slot == task.slot}
                self._recoveries[task.slot] = Recovery(self._crashed(run, task), known, now + PATIENCE, self._as_young)

        verdict: Ok[None] | Pending = Ok(None)
        for slot, recovery in list(self._recoveries.items()):
            seen = recovery.look([task for task in tasks if task.slot == slot], now, longest, is_excused)
            if isinstance(seen, Broken):
                return seen
            if isinstance(seen, Pending):
                verdict = seen
            if recovery.has_ended:
                del self._recoveries[slot]
        return verdict if is_after_fault else either(self._failed_start(tasks), verdict)

    def _crashed(self, run: TaskRun, task: Task) -> Broken:
        how = f"ran for {run.seconds:.1f} s, less than its min_healthy_time of {task.min_healthy_time:g} s"
        return self._broken(task, how, task.describe_end(run))

    def _failed_start(self, tasks: Sequence[Task]) -> Broken | None:
        for task in tasks:
            if self._runs.awaits_start_of(task) and task.has_failed and not task.runs:
                event = last_event(task.allocation, {}).removeprefix(f"task {task.spec['Name']}: ")
                return self._broken(task, "could not start", event)
        return None

    def _as_young(self, task: Task) -> YoungRun:
        started = task.runs[-1].started
        born = time.monotonic() - max(0.0, time.time() - started / SECOND)
        if self.block_began is not None:  # the host's clock may be behind
            born = max(born, self.block_began)
        return YoungRun(started, born, task.min_healthy_time)

    def _broken(self, task: Task, how: str, event: str) -> Broken:
        allocation, name = task.allocation, task.spec["Name"]
        place = f"{allocation['Name']} on {self._job.host_name(allocation)}"
        reason = f"{self._job.id} crashed: task {name} of {place} {how}: {event}"
        if output := read_output(self._job.nomad, allocation, name):
            reason += f"; {output.summary}"
        if task.has_failed and not task.is_rescheduled:
            why = "it is a system job" if self._job.everywhere else "its reschedule block allows no replacement"
            reason += f"\n    Nomad does not reschedule it: {why}."
        subject = f"{stable(self._job.original_id)}: task {name}: {value_of(event, with_numbers=True)}"
        if self.block_began is None:
            return Broken(reason, Cause("job-crashed", subject))
        return Broken(f"{reason}\n    {_REMEDY}", Cause("job-crashed", subject, remedy=_REMEDY))


def watch(
    watches: Iterable[CrashWatch], longest: float, on_pending: Callable[[str], None] | None = None
) -> dict[CrashWatch, Pending | Broken]:
    """Watch some jobs at the same time, each run up to the age of `longest` seconds, and return those that fail."""
    waiting: dict[CrashWatch, Pending | Broken] = dict.fromkeys(watches, Pending(""))
    everyone, answered = list(waiting), Deadline.after(PATIENCE)

    def probe() -> Ok[None] | Pending:
        nonlocal answered
        is_silent = False
        for one in list(waiting):
            try:
                seen = one.look(longest)
            except AgentApiError as error:
                seen, is_silent = Pending(f"it is unknown whether its tasks keep running: {error}"), True
            if isinstance(seen, Ok):
                del waiting[one]
            else:
                waiting[one] = seen
        if not is_silent:
            answered = Deadline.after(PATIENCE)
        pending = [seen for seen in waiting.values() if isinstance(seen, Pending)]
        is_over = not waiting or len(pending) < len(waiting) or answered.passed
        return Ok(None) if is_over else pending[0]

    try:
        # No deadline: each run has its own end.
        with suppress(WaitTimeout):  # a search for a culprit shortens every wait
            wait_until("jobs to keep running", probe, within=math.inf, longest=0.5, on_pending=on_pending)
    finally:
        for one in everyone:
            one.end_wait()
    return {one: seen for one, seen in waiting.items() if isinstance(seen, Broken)} or waiting


def require_no_crash(watches: Iterable[CrashWatch], longest: float = math.inf) -> None:
    """Wait for what is left to watch. Raises CheckFailed."""
    __tracebackhide__ = True
    for seen in watch(watches, longest).values():
        raise CheckFailed(seen.reason if isinstance(seen, Broken) else seen.seen).with_causes(seen.causes)
