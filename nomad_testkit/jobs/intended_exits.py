"""Tasks that exit with 0 and are meant to be started again, such as a worker that frees its memory that way."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

Json = Mapping[str, Any]

_SECOND = 1e9
_ASKED_TO_END = ("Killing", "Restart Signaled")


@dataclass(frozen=True, slots=True)
class IntendedExits:
    """The exits of an allocation's tasks that their restart blocks intend."""

    restarts: int = 0
    """How many of its restarts they have caused."""
    shortest_run: float = math.inf
    """Seconds."""
    is_resting: bool = False
    """Whether a task waits for such a restart, and nothing else is missing."""
    for_templates: int = 0
    """How many further restarts a changed template has asked for."""


def intended_exits(states: Mapping[str, Json], group: Json) -> IntendedExits:
    """Read the task states of an allocation that runs `group`.

    Nomad keeps only a task's last ten events, so earlier restarts are taken to be like the intended ones among these.
    """
    policies = {task["Name"]: task.get("RestartPolicy") or {} for task in group.get("Tasks") or ()}
    restarts, runs, resting = 0, list[float](), set[str]()
    for task, state in states.items():
        causes = list(_runs_before_restarts(state.get("Events") or [], policies.get(task, {})))
        if intended := [seconds for seconds in causes if seconds is not None]:
            restarts += max(0, int(state.get("Restarts") or 0) - causes.count(None))
            runs += intended
            if state.get("State") == "pending" and causes[-1] is not None:
                resting.add(task)
    held_up = {task for task, state in states.items() if state.get("State") == "pending" or state.get("Failed")}
    return IntendedExits(
        restarts,
        shortest_run=min(runs, default=math.inf),
        is_resting=bool(resting) and resting == held_up,
        for_templates=sum(map(_restarts_for_templates, states.values())),
    )


def _restarts_for_templates(state: Json) -> int:
    events = state.get("Events") or []
    asked = sum(
        one.get("Type") == "Restart Signaled" and "re-rendered" in str(one.get("DisplayMessage")) for one in events
    )
    others = sum(one.get("Type") == "Restarting" for one in events) - asked
    return max(0, int(state.get("Restarts") or 0) - max(0, others)) if asked else 0


def _runs_before_restarts(events: list[Json], policy: Json) -> Iterator[float | None]:
    """Yield for each restart how many seconds the task had run, if its exit was intended, and else None."""
    started, seconds = None, None
    for event in events:
        kind = event.get("Type")
        if kind == "Started":
            started, seconds = event.get("Time"), None
        elif kind in _ASKED_TO_END:
            started, seconds = 0, None
        elif kind == "Terminated" and started and is_success(event):
            seconds = (event["Time"] - started) / _SECOND
        elif kind == "Restarting" and started is not None:  # else the start of that run is no longer known
            yield seconds if seconds is not None and _goes_on_for_ever(policy, seconds) else None
            seconds = None


def is_intended(exit: Json, policy: Json, seconds: float, *, finite: bool) -> bool:
    """Return whether a task was meant to exit after so many seconds; that of a `finite` job, a batch job, always is."""
    return is_success(exit) and (finite or _goes_on_for_ever(policy, seconds))


def is_success(event: Json) -> bool:
    """Return whether a task has exited with 0."""
    details = event.get("Details") or {}
    return details.get("exit_code") == "0" and details.get("signal", "0") == "0"


def _goes_on_for_ever(policy: Json, seconds: float) -> bool:
    """Return whether a restart block never gives up on a task that exits after so many seconds each time.

    >>> default = {"Attempts": 2, "Interval": 1800e9, "Delay": 15e9, "Mode": "fail"}
    >>> [_goes_on_for_ever(one, 25) for one in (default, default | {"Mode": "delay"}, default | {"Interval": 60e9})]
    [False, True, True]
    """
    if policy.get("Mode") == "delay":
        return True
    cycle = seconds * _SECOND + (policy.get("Delay") or 0)
    attempts = policy.get("Attempts") or 0
    return attempts > 0 and attempts * cycle >= (policy.get("Interval") or math.inf)
