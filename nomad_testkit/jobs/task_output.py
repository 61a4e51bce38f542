"""The end of what failed tasks have printed. Nomad's API reports only their exit codes, and a purge deletes it."""

import logging
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from nomad_testkit.errors import AgentApiError, TestkitError, headline, notes_of
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.task_runs import started_tasks
from nomad_testkit.redaction import redact
lazy from nomad_testkit.agents.clients.nomad import NomadClient

logger = logging.getLogger(__name__)

MOST_TASKS = 3
STREAMS = ("stderr", "stdout")
_BYTES, _LINES, _WIDTH = 1 << 15, 10, 200
_OUT_OF_REACH = ("lost", "unknown")
"""The client of such an allocation would not respond."""
_ATTRIBUTE = "_nomad_testkit_task_outputs"
_CONTROL = re.compile(r"\x1b\[[0-9;]*[A-Za-z]|[\x00-\x08\x0b-\x1f\x7f-\x9f]")
_COMPLAINT = re.compile(r"error|fail|fatal|panic|exception|denied|not found|no such|refused", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class TaskOutput:
    """The end of a task's standard error or standard output, or its events; redacted."""

    job: str
    allocation: str
    task: str
    stream: str
    text: str

    @property
    def file(self) -> str:
        """Its path in the evidence."""
        return "tasks/" + re.sub(r"[^\w.-]+", "-", f"{self.allocation[:8]}-{self.task[:100]}.{self.stream}.log")

    @property
    def lines(self) -> list[str]:
        """Its last lines, without what a terminal or GitHub Actions would obey."""
        lines = _CONTROL.sub("", self.text).replace("##[", "## [").splitlines()
        return [line[:_WIDTH] for line in lines if line.strip()][-_LINES:]

    @property
    def cause(self) -> str:
        """The line that most likely says why the task failed."""
        return (list(filter(_COMPLAINT.search, self.lines)) or self.lines)[-1].strip()

    @property
    def summary(self) -> str:
        """Its cause, as the end of a message."""
        return f"its task {self.task} wrote: {self.cause}"

    def __str__(self) -> str:
        head = f"{self.stream} of the task {self.task} in allocation {self.allocation[:8]} of {self.job} ends:"
        return "\n".join([head, *(f"    | {line}" for line in self.lines)])


def failed_outputs(nomad: NomadClient, allocations: Iterable[Mapping[str, Any]]) -> list[TaskOutput]:
    """Read the output of the tasks that failed last in some allocations, each task of a job once."""
    newest = {
        (alloc["JobID"], alloc["TaskGroup"], task): alloc
        for alloc in sorted(allocations, key=_preference)
        for task, state in (alloc.get("TaskStates") or {}).items()
        if _has_failed(state)
    }
    chosen = sorted(newest.items(), key=lambda item: _preference(item[1]), reverse=True)[:MOST_TASKS]
    return [output for (_, _, task), alloc in chosen if (output := read_output(nomad, alloc, task))]


def _preference(alloc: Mapping[str, Any]) -> tuple[bool, int]:
    return alloc["ClientStatus"] not in _OUT_OF_REACH, alloc["ModifyIndex"]


def _has_failed(state: Mapping[str, Any]) -> bool:
    ran = any(event.get("Type") in ("Started", "Terminated") for event in state.get("Events") or ())
    return ran and bool(state.get("Failed") or state.get("Restarts"))


def read_output(nomad: NomadClient, alloc: Mapping[str, Any], task: str) -> TaskOutput | None:
    """Read the end of a task's output; None if it has none. If it cannot be read, the text says so."""
    for stream in STREAMS:
        if alloc["ClientStatus"] in _OUT_OF_REACH:
            return unread(alloc, task, stream, "its client does not respond")
        try:
            output = read_stream(nomad, alloc, task, stream)
        except AgentApiError as error:
            return unread(alloc, task, stream, error.message)
        if output.lines:
            return output
    return None


def unread(alloc: Mapping[str, Any], task: str, stream: str, why: str) -> TaskOutput | None:
    """Return a line that says why a task's output cannot be read; None if the task has not run, and so has none."""
    if task not in started_tasks(alloc.get("TaskStates") or {}):
        return None
    text = redact(f"(its output cannot be read: {' '.join(why.split())})")
    return TaskOutput(alloc["JobID"], alloc["ID"], task, stream, text)


def read_stream(nomad: NomadClient, alloc: Mapping[str, Any], task: str, stream: str) -> TaskOutput:
    """Read the end of a task's stdout or stderr. Raises AgentApiError."""
    text = nomad.in_namespace(alloc["Namespace"]).logs(alloc["ID"], task, stream=stream, last=_BYTES)
    if len(text.encode()) >= _BYTES:  # the cut may have separated a secret from its name
        first, _, rest = text.partition("\n")
        text = rest if rest.strip() else _end_of_long_line(first)
    if text.strip() and not _CONTROL.sub("", text).strip():
        text = "(only control characters)"
    return TaskOutput(alloc["JobID"], alloc["ID"], task, stream, redact(text))


def _end_of_long_line(line: str) -> str:
    """Return the last words of a line whose beginning was not read; its first word may be the end of a secret."""
    words = redact(line).split()[1:]
    if not words or len(words[-1]) > _WIDTH:
        return f"(a line of more than {_BYTES // 1024} KiB, which is not shown)"
    return "..." + " ".join(words)[3 - _WIDTH :]


def note_failed_tasks(error: BaseException, job: BaseJob) -> None:
    """Add what the failed tasks of a job and its children wrote to an error, also for `outputs_of`; never raise."""
    try:
        ids = [job.id, *(child["ID"] for child in (job.children() if job.launches else ()))]
        outputs = failed_outputs(job.nomad, [alloc for job_id in ids for alloc in job.nomad.job_allocations(job_id)])
    except Exception as second:  # it must not hide the failure that it explains
        logger.debug("the output of %s cannot be read: %s", job.id, second)
        return
    cause = headline(error)
    if outputs and isinstance(error, TestkitError) and job.id in cause and outputs[0].summary not in cause:
        error.cause = f"{cause}; its task {outputs[0].task} wrote: {outputs[0].cause}"
    for note in map(str, outputs):
        if note not in notes_of(error):
            error.add_note(note)
    keep_outputs(error, outputs)


def keep_outputs(error: BaseException, outputs: Sequence[TaskOutput]) -> None:
    """Attach outputs to an error, for the evidence of the test that it fails."""
    setattr(error, _ATTRIBUTE, [*outputs_of(error), *outputs])


def outputs_of(error: BaseException) -> Sequence[TaskOutput]:
    """Return the outputs that are attached to an error."""
    return getattr(error, _ATTRIBUTE, ())
