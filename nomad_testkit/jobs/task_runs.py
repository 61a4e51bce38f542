"""The runs of a job's tasks, as Nomad's task events tell them."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.jobs.intended_exits import is_intended
from nomad_testkit.jobs.task_events import why_killed

Json = Mapping[str, Any]
TaskKey = tuple[str, str]
"""The id of an allocation, and the name of a task."""

MIN_HEALTHY_TIME = 10.0
"""Nomad's default, in seconds. A check watches no longer, since a test may want to act during a long deployment."""
SECOND = 1e9
_ENDS = ("Terminated", "Killing", "Restart Signaled", "Sibling Task Failed")
_SIGNALS_OF_OPERATORS = (1, 2, 9, 15)


@dataclass(frozen=True, slots=True)
class TaskRun:
    """One run of a task, from its start to the event that ended it."""

    started: int
    """In nanoseconds since the epoch, by the clock of its host."""
    end: Json | None = None
    signaling: Json | None = None
    """The last event with which Nomad has sent it a signal."""

    @property
    def seconds(self) -> float:
        """How long it has lasted; infinite while it runs."""
        return (self.end["Time"] - self.started) / SECOND if self.end else math.inf

    @property
    def was_killed(self) -> bool:
        """Whether a signal from outside may have ended it. A shell reports one as 128 plus its number."""
        details = (self.end or {}).get("Details") or {}
        if details.get("oom_killed") == "true":
            return False
        number = int(details.get("signal") or 0) or int(details.get("exit_code") or 0) - 128
        return self.signaling is not None or number in _SIGNALS_OF_OPERATORS


def _runs(state: Json) -> list[TaskRun]:
    """List the runs among a task's events; Nomad keeps the last ten."""
    runs: list[TaskRun] = []
    for event in state.get("Events") or ():
        kind = event.get("Type")
        if kind == "Started":
            runs.append(TaskRun(event["Time"]))
        elif runs and not runs[-1].end and kind in _ENDS:
            runs[-1] = replace(runs[-1], end=event)
        elif runs and not runs[-1].end and kind == "Signaling":
            runs[-1] = replace(runs[-1], signaling=event)
    return runs


@dataclass(frozen=True, slots=True)
class Task:
    """A main task or a sidecar in one allocation."""

    allocation: Json
    spec: Json
    state: Json
    runs: list[TaskRun]
    min_healthy_time: float
    is_finite: bool
    """Whether it belongs to a batch job."""
    is_rescheduled: bool
    """Whether its group replaces a failed allocation."""
    slot: tuple[str, ...]
    """What it has in common with the same task in such a replacement."""

    @property
    def key(self) -> TaskKey:
        return self.allocation["ID"], self.spec["Name"]

    @property
    def is_wanted(self) -> bool:
        return self.allocation["DesiredStatus"] == "run" and self.allocation["ClientStatus"] in ("pending", "running")

    @property
    def is_running(self) -> bool:
        return bool(self.runs) and not self.runs[-1].end

    @property
    def is_due(self) -> bool:
        """Whether it has not started yet, or waits for a restart after a crash."""
        is_pending = self.state.get("State", "pending") == "pending"
        return is_pending and (not self.runs or self.has_crashed(self.runs[-1]))

    @property
    def has_failed(self) -> bool:
        """Whether Nomad has given it up."""
        return bool(self.state.get("Failed")) or self.allocation["ClientStatus"] == "failed"

    def describe_end(self, run: TaskRun) -> str:
        end = run.end or {}
        message = " ".join(str(end.get("DisplayMessage") or end["Type"]).split())
        return message + why_killed(end, run.signaling, self.spec)

    def has_crashed(self, run: TaskRun) -> bool:
        """Return whether a run has ended within `min_healthy_time`, although nobody asked it to."""
        if not run.end or run.seconds >= self.min_healthy_time:
            return False
        if run.end["Type"] == "Terminated":
            return not is_intended(run.end, self.spec.get("RestartPolicy") or {}, run.seconds, finite=self.is_finite)
        is_unhealthy = str(run.end.get("DisplayMessage")).startswith("healthcheck:")
        return is_unhealthy or bool(run.end.get("FailsTask")) or run.end["Type"] == "Sibling Task Failed"


def is_batch(spec: Json) -> bool:
    """Return whether a job's tasks are meant to complete."""
    return spec["Type"] in ("batch", "sysbatch")


def main_tasks(tasks: Iterable[Json]) -> list[str]:
    """Name the tasks that do a group's work: its leader, at whose end Nomad stops the others, or all but hooks."""
    main = [task for task in tasks if not (task.get("Lifecycle") or {}).get("Hook")]
    return [task["Name"] for task in [task for task in main if task.get("Leader")] or main]


def started_tasks(states: Mapping[str, Json]) -> set[str]:
    """Return the tasks that have run, and so have a log. Nomad reports the year 1 as the start of the others."""
    return {name for name, state in states.items() if not str(state.get("StartedAt") or "0001").startswith("0001")}


def tasks_of(spec: Json, allocations: Iterable[Json]) -> Iterator[Task]:
    """List the tasks of a job's current version, without hooks: those may fail until what they wait for is there."""
    groups = {group["Name"]: group for group in spec["TaskGroups"]}
    for allocation in sorted(allocations, key=lambda one: one["CreateIndex"]):
        if allocation["JobVersion"] != spec["Version"] or allocation["CreateIndex"] < spec["CreateIndex"]:
            continue
        group = groups[allocation["TaskGroup"]]
        nanoseconds = (group.get("Update") or {}).get("MinHealthyTime")
        seconds = MIN_HEALTHY_TIME if nanoseconds is None else nanoseconds / SECOND
        policy = group.get("ReschedulePolicy") or {}
        is_rescheduled = bool(policy.get("Unlimited") or policy.get("Attempts"))
        # All allocations of a system job have the same name.
        place = allocation["NodeID"] if spec["Type"] in ("system", "sysbatch") else ""
        for task in group["Tasks"]:
            lifecycle = task.get("Lifecycle") or {}
            if not lifecycle.get("Hook") or lifecycle.get("Sidecar"):
                state = (allocation.get("TaskStates") or {}).get(task["Name"]) or {}
                slot = allocation["Name"], place, task["Name"]
                yield Task(allocation, task, state, _runs(state), seconds, is_batch(spec), is_rescheduled, slot)


@dataclass(frozen=True, slots=True)
class YoungRun:
    """A run that a test has relied on before it had outlived its `min_healthy_time`."""

    started: int
    born: float
    """Its start on this machine's monotonic clock."""
    min_healthy_time: float

    def ripe_at(self, longest: float) -> float:
        """Return when it has been watched for long enough. A client reports a crash a little late."""
        seconds = min(self.min_healthy_time, longest)
        return self.born + seconds + min(1.0, seconds / 10)
