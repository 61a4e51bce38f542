"""Choose the event that best explains why an allocation's tasks have failed, or have not started."""

import re
from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import Any

from nomad_testkit.jobs.intended_exits import is_success

_SIGNALED = "Restart Signaled"
_CAUSES = (
    "Disk Resources Exceeded",
    "Driver Failure",
    "Failed Artifact Download",
    "Failed Restoring Task",
    "Failed Validation",
    "Plugin became unhealthy",
    _SIGNALED,
    "Setup Failure",
    "Task hook failed",
    "Template",
    "Terminated",
)
"""Events that say what went wrong; later ones only say that Nomad gives up."""
_STOPS = ("Killing", _SIGNALED, "Sibling Task Failed", "Leader Task Dead", "Main Tasks Dead")
"""Events with which Nomad begins to stop a task."""
_SIGNAL_NANOSECONDS = 10e9
"""A task that exits so soon after a signal has exited for it."""


def _is_cause(event: Mapping[str, Any]) -> bool:
    """When Nomad gives up on a template or a Vault token, the error is in the event with which it kills the task."""
    gave_up = event.get("FailsTask") or str(event.get("DisplayMessage")).startswith(("Template failed", "Vault: "))
    return (gave_up and event.get("Type") == "Killing") or str(event.get("Type")).startswith(_CAUSES)


def last_event(alloc: Mapping[str, Any], group: Mapping[str, Any]) -> str:
    """Pick the most useful event: a cause rather than its consequences, a failed task's rather than a waiting one's."""
    candidates = []
    for task, state in sorted((alloc.get("TaskStates") or {}).items()):
        events = state.get("Events") or []
        causes = [event for event in events if _is_cause(event)]
        if not events:
            continue
        last = (causes or events)[-1]
        stop = _first_stop(events, last) if last["Type"] == "Terminated" else None
        if stop and _is_cause(stop):
            last = stop  # a failing check or a template ended the task
        message = " ".join(str(last.get("DisplayMessage") or "").split())
        text = f"task {task}: {last.get('Type')}: {message}".rstrip(": ")
        if not stop:
            spec: Mapping[str, Any] = next((one for one in group.get("Tasks") or () if one["Name"] == task), {})
            text += why_killed(last, _last_signal(events, last), spec)
        # A task that Nomad has stopped for a failed sibling or an exited leader explains nothing.
        has_own_cause = bool(causes) and (stop is None or stop is last)
        candidates.append(((has_own_cause, bool(state.get("Failed")), state.get("State") == "pending"), text))
    if candidates:
        return max(candidates, key=lambda candidate: candidate[0])[1]
    # No task has started, for example while the allocation's network is created.
    described = str(alloc.get("ClientDescription") or "")
    return described if alloc.get("ClientStatus") == "failed" else ""


def crash_reason(event: str, output: str) -> str:
    """Shorten the result of `last_event`, and put first what the task wrote if the event has only its exit code.

    >>> crash_reason("task t: Terminated: Exit Code: 127", "/bin/sh: 1: sweep: not found")
    'sweep: not found (exit code 127)'
    """
    text = re.sub(r"^task .+?: (Terminated: )?", "", event)
    if exited := re.fullmatch(r'Exit Code: (\d+)(, Exit Message: "Docker container exited [^"]*")?', text):
        output = re.sub(r"^\S*sh: (line )?\d+: ", "", output)
        return f"{output} (exit code {exited[1]})" if output else f"exit code {exited[1]}, without any output"
    if "Failed Validation" in text:  # its first errors only introduce the last one
        return text.rpartition("* ")[2]
    text = re.sub(r"rpc error: code = \w+ desc = ", "", text)
    return f"{text}; it wrote: {output}" if output else text


def _since_start(events: Sequence[Mapping[str, Any]], end: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """List the events of one run of a task before its `end`, the newest first."""
    before = list(takewhile(lambda event: event is not end, events))
    return list(takewhile(lambda event: event.get("Type") not in ("Started", "Terminated"), reversed(before)))


def _first_stop(events: Sequence[Mapping[str, Any]], end: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the event with which Nomad began to stop a task before its `end`; later ones only say how."""
    return next((event for event in reversed(_since_start(events, end)) if event.get("Type") in _STOPS), None)


def _last_signal(events: Sequence[Mapping[str, Any]], end: Mapping[str, Any]) -> Mapping[str, Any] | None:
    return next((event for event in _since_start(events, end) if event.get("Type") == "Signaling"), None)


def why_killed(end: Mapping[str, Any], signaling: Mapping[str, Any] | None, task: Mapping[str, Any]) -> str:
    """Explain the event of a task that was killed, by a signal through Nomad or by its memory limit; else empty.

    `signaling` is the last event of that run with which Nomad sent a signal. Drivers often miss that a kill was for
    memory, so a SIGKILL that Nomad has not sent is named as the likely cause.
    """
    is_certain = (end.get("Details") or {}).get("oom_killed") == "true"
    if not is_certain and not _is_sigkill(end):
        return ""
    if not is_certain and (signal := _fatal_signal(end, signaling)):
        return f" (after {signal} was sent to it through Nomad)"
    return _out_of_memory(task, is_certain=is_certain)


def last_fatal_signal(alloc: Mapping[str, Any]) -> str:
    """Name the signal through Nomad after which a failed task has exited; empty if there is none."""
    for _, state in sorted((alloc.get("TaskStates") or {}).items()):
        events = state.get("Events") or ()
        ends = [event for event in events if event.get("Type") == "Terminated"]
        if state.get("Failed") and ends and (signal := _fatal_signal(ends[-1], _last_signal(events, ends[-1]))):
            return signal
    return ""


def _is_sigkill(end: Mapping[str, Any]) -> bool:
    details = end.get("Details") or {}
    return bool(details.get("signal") == "9" or details.get("exit_code") == "137")


def _fatal_signal(end: Mapping[str, Any], signaling: Mapping[str, Any] | None) -> str:
    """Name the signal that Nomad has sent, if it explains an exit."""
    if signaling is None:
        return ""
    details = signaling.get("Details") or {}
    name = str(details.get("signal") or details.get("task_signal") or "")
    if name.lower() in ("sigkill", "killed"):  # the API's is as its caller spelled it, a template's as Go describes it
        return "SIGKILL"
    if end.get("Time", 0) - signaling.get("Time", 0) >= _SIGNAL_NANOSECONDS or (name and _is_sigkill(end)):
        return ""
    return name or "a signal"


def _out_of_memory(task: Mapping[str, Any], *, is_certain: bool) -> str:
    resources = task.get("Resources") or {}
    memory, most = resources.get("MemoryMB"), resources.get("MemoryMaxMB") or 0
    limit = f" of {memory} MB" if memory else ""
    if memory and most > 0:  # only the scheduler's configuration tells whether memory_max applies
        limit += f", or {most} MB with memory oversubscription"
    return f" ({'' if is_certain else 'probably '}out of memory: killed at its memory limit{limit})"


def described_events(state: Mapping[str, Any]) -> list[str]:
    """List the events in a task's state, such as ``Terminated: Exit Code: 3``."""
    return [f"{event['Type']}: {event['DisplayMessage']}" for event in state.get("Events") or ()]


def why_unfinished(state: Mapping[str, Any]) -> str:
    """Say why a task that has ended has not done its work; empty if it has exited with 0 by itself."""
    events = state.get("Events") or ()
    end = next((event for event in reversed(events) if event.get("Type") == "Terminated"), None)
    if end is None:
        return "has not run"
    if reason := _first_stop(events, end):
        return f"was stopped by Nomad ({' '.join(str(reason.get('DisplayMessage')).split())})"
    return "" if is_success(end) else f"has failed ({end.get('DisplayMessage')})"
