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


def _is_cause(event: Mapping[str, Any]) -> bool:
    """When Nomad gives up on a template or a Vault token, the error is in the event with which it kills the task."""
    gave_up = str(event.get("DisplayMessage")).startswith(("Template failed", "Vault: "))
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
        if last["Type"] == "Terminated" and causes[-2:-1] and causes[-2]["Type"] == _SIGNALED:
            last = causes[-2]  # a failing check or a changed template ended the task
        message = " ".join(str(last.get("DisplayMessage") or "").split())
        text = f"task {task}: {last.get('Type')}: {message}".rstrip(": ")
        if last is (causes or events)[-1] and not _stopped_by_nomad(events, last):
            text += out_of_memory(last, next((one for one in group.get("Tasks") or () if one["Name"] == task), {}))
        candidates.append(((bool(causes), bool(state.get("Failed")), state.get("State") == "pending"), text))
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


def _stopped_by_nomad(events: Sequence[Mapping[str, Any]], end: Mapping[str, Any]) -> bool:
    """Return whether Nomad began to stop a task between its last start and an event."""
    before = [event.get("Type") for event in takewhile(lambda event: event is not end, events)]
    since_start = takewhile(lambda kind: kind != "Started", reversed(before))
    return bool({"Killing", _SIGNALED} & set(since_start))


def out_of_memory(event: Mapping[str, Any], task: Mapping[str, Any]) -> str:
    """Name the memory limit for the event of a task that the kernel has killed; empty for another event.

    Drivers often miss that it was for memory, so SIGKILL alone is named as the likely cause.
    """
    details = event.get("Details") or {}
    certain = details.get("oom_killed") == "true"
    if not (certain or details.get("signal") == "9" or details.get("exit_code") == "137"):
        return ""
    resources = task.get("Resources") or {}
    memory, most = resources.get("MemoryMB"), resources.get("MemoryMaxMB") or 0
    limit = f" of {memory} MB" if memory else ""
    if memory and most > 0:  # only the scheduler's configuration tells whether memory_max applies
        limit += f", or {most} MB with memory oversubscription"
    return f" ({'' if certain else 'probably '}out of memory: killed at its memory limit{limit})"


def described_events(state: Mapping[str, Any]) -> list[str]:
    """List the events in a task's state, such as ``Terminated: Exit Code: 3``."""
    return [f"{event['Type']}: {event['DisplayMessage']}" for event in state.get("Events") or ()]


def why_unfinished(state: Mapping[str, Any]) -> str:
    """Say why a task that has ended has not done its work; empty if it has exited with 0 by itself."""
    events = state.get("Events") or ()
    end = next((event for event in reversed(events) if event.get("Type") == "Terminated"), None)
    if end is None:
        return "has not run"
    if _stopped_by_nomad(events, end):
        reason = next(event for event in reversed(events) if event.get("Type") in ("Killing", _SIGNALED))
        return f"was stopped by Nomad ({' '.join(str(reason.get('DisplayMessage')).split())})"
    return "" if is_success(end) else f"has failed ({end.get('DisplayMessage')})"
