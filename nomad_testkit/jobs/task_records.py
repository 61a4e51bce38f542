"""What a job's tasks have written and gone through, saved with the exception that fails a test."""

import logging
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from nomad_testkit.errors import AgentApiError, Context, notes_of
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.failures import state_of
from nomad_testkit.jobs.task_events import described_events
from nomad_testkit.jobs.task_output import STREAMS, TaskOutput, keep_outputs, outputs_of, read_stream, unread
from nomad_testkit.jobs.task_runs import started_tasks
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

Json = Mapping[str, Any]

_MOST_SAVED, _MOST_SHOWN = 20, 4
_THREADS = 8
_EVENTS = "events"
_SECONDS = 10.0
"""For all jobs of one error. Then only events are saved: a silent client costs a time-out for each request."""
_SECONDS_LEFT = "_nomad_testkit_seconds_for_tasks"


@dataclass(frozen=True, slots=True)
class TaskRecord:
    """The events of one task, and the end of its output."""

    summary: str
    """The state of its allocation, and its events."""
    events: TaskOutput
    outputs: tuple[TaskOutput, ...]


def read_records(job: BaseJob, deadline: Deadline | None = None) -> list[TaskRecord]:
    """Read the records of the tasks of a job and its children, after `deadline` only their events; never raise."""
    limit = deadline or Deadline.after(_SECONDS)

    def read(allocation: Json, task: str) -> TaskRecord:
        text = redact("\n".join(described_events(allocation["TaskStates"][task])))
        events = TaskOutput(allocation["JobID"], allocation["ID"], task, _EVENTS, text)
        outputs = () if limit.passed else tuple(_outputs(job, allocation, task))
        return TaskRecord(_summary(job, allocation, events), events, outputs)

    try:
        with ThreadPoolExecutor(_THREADS, thread_name_prefix="nomad-testkit-tasks") as pool:
            return list(pool.map(lambda pair: read(*pair), _tasks(job)[:_MOST_SAVED]))
    except Exception as error:  # it must not hide a failure that it explains, nor keep a job from its purge
        logger.debug("the tasks of %s cannot be read: %s", job.id, error)
        return []


def note_tasks(error: BaseException, job: BaseJob, saved: Sequence[TaskRecord] = ()) -> None:
    """Keep the events and the output of a job's tasks for the evidence, and add some to an error; never raise.

    `saved` has those of a job that is purged.
    """
    noted = {(one.allocation, one.task) for one in outputs_of(error) if one.stream == _EVENTS}
    deadline = Deadline.after(getattr(error, _SECONDS_LEFT, _SECONDS))
    with suppress(AttributeError):  # a frozen dataclass can be an exception
        for record in saved or read_records(job, deadline):
            if (record.events.allocation, record.events.task) not in noted:
                _note(error, record)
        setattr(error, _SECONDS_LEFT, deadline.remaining())


def _note(error: BaseException, record: TaskRecord) -> None:
    keep_outputs(error, [record.events, *record.outputs])
    # Counted for the error, which may end many jobs.
    if sum(one.stream == _EVENTS for one in outputs_of(error)) <= _MOST_SHOWN:
        for note in (record.summary, *map(str, record.outputs)):
            if note not in notes_of(error):
                error.add_note(Context(note))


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
        except AgentApiError as error:
            yield from filter(None, [unread(allocation, task, stream, error.message)])
            return
        if output.lines:
            yield output


def _summary(job: BaseJob, allocation: Json, events: TaskOutput) -> str:
    head = redact(f"{state_of(job, allocation)}; the events of its task {events.task}:")
    return "\n".join([head, *(f"    | {line}" for line in events.lines)])
