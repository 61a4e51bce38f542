"""Nomad's allocations: their state, what went wrong in them, and whether Nomad will replace a failed one."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Self

from nomad_testkit.jobs.endings import Ending
from nomad_testkit.jobs.intended_exits import IntendedExits, intended_exits
from nomad_testkit.jobs.refusals import Refusal
from nomad_testkit.jobs.task_events import last_event, last_fatal_signal, why_unfinished
from nomad_testkit.jobs.task_runs import main_tasks


@dataclass(frozen=True, slots=True)
class ParsedAllocation:
    """One allocation of a job, as Nomad lists it."""

    id: str
    name: str
    group: str
    node: str
    """The name of its node; after `on_hosts`, the instance id of that node's host."""
    desired: str
    status: str
    event: str
    """The event that best explains why a task failed or has not started."""
    version: int = 0
    """The version of the job that it runs."""
    changed_at: int = 0
    """When it last changed, in nanoseconds since the epoch."""
    replaced_at: tuple[int, ...] = ()
    """When Nomad replaced its failed predecessors, in nanoseconds since the epoch."""
    restarts: int = 0
    """How often Nomad has restarted its tasks."""
    started_at: float = 0.0
    """When the last task started that Nomad restarted, or else any task, in seconds since the epoch."""
    healthy: bool = False
    """Whether its deployment counts it as healthy."""
    idle: tuple[str, ...] = ()
    """The tasks that should run and do not, and the hooks that failed or have not ended, each with its state."""
    created: int = 0
    """The Raft index at which it was created."""
    node_id: str = ""
    created_at: int = 0
    """When it was created, in nanoseconds since the epoch."""
    hits_embedded_limit: bool = False
    """Whether a task needs something that hosts of the embedded target cannot provide."""
    intended_exits: IntendedExits = field(default_factory=IntendedExits)
    unfinished: tuple[str, ...] = ()
    """In a batch job, the main tasks that have not exited with 0 by themselves, although Nomad calls it complete."""
    refusals: tuple[Refusal, ...] = ()
    """What its templates may not read."""
    ending: Ending | None = None
    """What has taken it from its client, unless another allocation has replaced it since."""
    follow_up: str = ""
    """The id of the delayed evaluation that will replace it."""
    fatal_signal: str = ""
    """The signal through Nomad after which a task has failed."""

    @classmethod
    def parse(cls, alloc: Mapping[str, Any], group: Mapping[str, Any] | None = None, *, finite: bool = False) -> Self:
        """Read one entry of GET /v1/job/:id/allocations.

        `group` is the task group that it runs, which tells hooks from main tasks; without it no task counts as idle.
        The main tasks of a `finite` job, a batch job, may have ended well while others still run.
        """
        tracked = (alloc.get("RescheduleTracker") or {}).get("Events") or ()
        states: Mapping[str, Mapping[str, Any]] = alloc.get("TaskStates") or {}
        restarted = [state for state in states.values() if state.get("Restarts") or tracked]
        has_ended = finite and alloc["ClientStatus"] == "complete" and alloc["DesiredStatus"] == "run"
        return cls(
            id=str(alloc["ID"]),
            name=str(alloc["Name"]),
            group=str(alloc["TaskGroup"]),
            node=str(alloc.get("NodeName") or alloc["NodeID"]),
            desired=str(alloc["DesiredStatus"]),
            status=str(alloc["ClientStatus"]),
            event=last_event(alloc, group or {}),
            version=int(alloc.get("JobVersion") or 0),
            changed_at=int(alloc.get("ModifyTime") or 0),
            replaced_at=tuple(int(event["RescheduleTime"]) for event in tracked),
            restarts=sum(int(state.get("Restarts") or 0) for state in restarted),
            started_at=max((_seconds(state.get("StartedAt")) for state in restarted or states.values()), default=0.0),
            healthy=bool((alloc.get("DeploymentStatus") or {}).get("Healthy")),
            idle=tuple(_idle(states, _hooks(group), finite=finite)) if group is not None else (),
            created=int(alloc.get("CreateIndex") or 0),
            node_id=str(alloc.get("NodeID", "")),
            created_at=int(alloc.get("CreateTime") or 0),
            intended_exits=intended_exits(states, group or {}),
            unfinished=tuple(_unfinished(states, group or {})) if has_ended else (),
            ending=None if alloc.get("NextAllocation") else Ending.of(alloc),
            follow_up=str(alloc.get("FollowupEvalID") or ""),
            fatal_signal=last_fatal_signal(alloc),
        )

    @property
    def running(self) -> bool:
        """Whether it runs and should run."""
        return self.desired == "run" and self.status == "running"

    @property
    def complete(self) -> bool:
        """Whether it has done its work: Nomad calls one complete, too, that it has stopped before its end."""
        return self.desired == "run" and self.status == "complete" and not self.unfinished

    @property
    def troubled(self) -> bool:
        """Whether a task of it, or an allocation that it replaces, has failed."""
        return bool(self.restarts or self.replaced_at)

    def __str__(self) -> str:
        text = f"{self.name} on {self.node} is {self.status}"
        if self.ending:
            text += f", and {self.ending}"
        elif self.desired != "run":  # replaced, scaled in, or of an older version
            text += ", being stopped by Nomad" if self.status in ("pending", "running") else ", stopped by Nomad"
        text += f", restarted {_times(self.restarts)}" if self.restarts else ""
        text += f", replaced {_times(len(self.replaced_at))} after a failure" if self.replaced_at else ""
        text += f", but {' and '.join(self.idle)}" if self.idle and self.status == "running" else ""
        text += f", but {' and '.join(self.unfinished)}" if self.unfinished else ""
        explained = self.idle or self.restarts or self.status in ("pending", "failed")
        return f"{text}: {self.event}" if self.event and explained else text


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


def _hooks(group: Mapping[str, Any]) -> Mapping[str, str]:
    """Map the tasks of a group that end before or after the main ones to their hooks; sidecars run beside those."""
    cycles = ((str(task["Name"]), task.get("Lifecycle") or {}) for task in group.get("Tasks") or ())
    return {name: str(cycle["Hook"]) for name, cycle in cycles if cycle.get("Hook") and not cycle.get("Sidecar")}


def _idle(states: Mapping[str, Mapping[str, Any]], hooks: Mapping[str, str], *, finite: bool) -> Iterator[str]:
    for name, state in sorted(states.items()):
        hook, ended_well = hooks.get(name), state.get("State") == "dead" and not state.get("Failed")
        if hook == "poststop" or (ended_well and (hook or finite)) or (not hook and state.get("State") == "running"):
            continue
        seen = "has failed" if state.get("Failed") else f"is {state.get('State')}"
        yield f"its {hook or 'main'} task {name} {seen}"


def _unfinished(states: Mapping[str, Mapping[str, Any]], group: Mapping[str, Any]) -> Iterator[str]:
    for name in main_tasks(group.get("Tasks") or ()):
        if why := why_unfinished(states.get(name) or {}):
            yield f"its task {name} {why}"


def _seconds(time: str | None) -> float:
    """Convert a time as Nomad formats it; without a fraction of a second.

    >>> _seconds("1970-01-01T00:01:00.482416821Z")
    60.0
    """
    return datetime.fromisoformat(f"{time[:19]}+00:00").timestamp() if time else 0.0


def will_replace(alloc: ParsedAllocation, policy: Mapping[str, Any]) -> bool:
    """Return whether Nomad will replace an allocation, by the same rule as its scheduler.

    `policy` is the group's reschedule block, in nanoseconds; a system job's group has none, and is not rescheduled.
    Nomad creates the delayed evaluation only about a second after the failure, and calls the job dead until then.
    """
    if alloc.status != "failed" or alloc.desired != "run":
        return False
    recent = [at for at in alloc.replaced_at if alloc.changed_at - at < (policy.get("Interval") or 0)]
    return bool(policy.get("Unlimited")) or len(recent) < (policy.get("Attempts") or 0)
