"""What a job's tasks have written and gone through, saved with the exception that ends the job."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from nomad_testkit.errors import AgentApiError, Context, notes_of
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.failures import state_of
from nomad_testkit.jobs.task_events import described_events
from nomad_testkit.jobs.task_output import STREAMS, TaskOutput, keep_outputs, outputs_of, read_stream
from nomad_testkit.jobs.task_runs import started_tasks
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

Json = Mapping[str, Any]

_MOST_SAVED, _MOST_SHOWN = 20, 4
_EVENTS = "events"
_SECONDS = 10.0
"""For all jobs of one error. Then only events are saved: a silent client costs a time-out for each request."""
_SECONDS_LEFT = "_nomad_testkit_seconds_for_tasks"


def note_tasks(error: BaseException, job: BaseJob) -> None:
    """Keep the events and the output of a job's tasks for the evidence, and add some to an error; never raise."""
    deadline = Deadline.after(getattr(error, _SECONDS_LEFT, _SECONDS))
    try:
        for allocation, task in _tasks(job)[:_MOST_SAVED]:
            events = redact("\n".join(described_events(allocation["TaskStates"][task])))
            records = [TaskOutput(allocation["JobID"], allocation["ID"], task, _EVENTS, events)]
            if not deadline.passed:
                records += _outputs(job, allocation, task)
            keep_outputs(error, records)
            # Counted for the error, which may end many jobs.
            if sum(one.stream == _EVENTS for one in outputs_of(error)) <= _MOST_SHOWN:
                for note in (_summary(job, allocation, records[0]), *map(str, records[1:])):
                    if note not in notes_of(error):
                        error.add_note(Context(note))
    except Exception as second:  # it must not hide the failure that it explains
        logger.debug("the tasks of %s cannot be read: %s", job.id, second)
    with suppress(AttributeError):  # a frozen dataclass can be an exception
        setattr(error, _SECONDS_LEFT, deadline.remaining())


def _tasks(job: BaseJob) -> list[tuple[Json, str]]:
    """List the tasks of a job and its children: those of the newest allocations first, and of each the failed ones."""
    allocations = [one for member in job._family() for one in job.nomad.job_allocations(member["ID"])]
    tasks = [(one, task) for one in allocations for task in one.get("TaskStates") or {}]
    return sorted(tasks, key=lambda pair: (-pair[0]["CreateIndex"], not pair[0]["TaskStates"][pair[1]].get("Failed")))


def _outputs(job: BaseJob, allocation: Json, task: str) -> Iterator[TaskOutput]:
    if allocation["ClientStatus"] in ("lost", "unknown") or task not in started_tasks(allocation["TaskStates"]):
        return
    for stream in STREAMS:
        try:
            output = read_stream(job.nomad, allocation, task, stream)
        except AgentApiError:
            return
        if output.lines:
            yield output


def _summary(job: BaseJob, allocation: Json, events: TaskOutput) -> str:
    head = redact(f"{state_of(job, allocation)}; the events of its task {events.task}:")
    return "\n".join([head, *(f"    | {line}" for line in events.lines)])
