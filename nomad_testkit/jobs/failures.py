"""The errors of a job's and an allocation's methods: what failed, why, and what the task wrote last."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from nomad_testkit.errors import AgentApiError, JobError
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.endings import Ending
from nomad_testkit.jobs.task_events import last_event
from nomad_testkit.jobs.task_output import TaskOutput, failed_outputs, read_output
from nomad_testkit.redaction import redact

Json = Mapping[str, Any]

NOT_FOUND = 404
_NO_FILE = "no such file or directory"
_MOST_ALLOCATIONS = 10


def job_error(job: BaseJob, what: str, why: str, *, allocation: str = "", task: str = "") -> JobError:
    """Return the error that `what` could not be done, with the state and the last output of the tasks concerned.

    Without the id of an `allocation`, those are the job's tasks that have failed, or else one of its newest allocation.
    """
    parts, outputs = [f"cannot {what}: {' '.join(why.split())}"], list[TaskOutput]()
    with suppress(AgentApiError):  # they only explain the error
        listed = [one for one in job.nomad.job_allocations(job.id) if allocation in ("", one["ID"])]
        if newest := max(listed, key=lambda one: (one["ClientStatus"] == "failed", one["CreateIndex"]), default=None):
            if newest["ClientStatus"] != "running":
                parts.append(state_of(job, newest))
            outputs = last_outputs(job, listed if not task else [], newest, task)
    error = JobError(redact("; ".join([*parts, *(output.summary for output in outputs[:1])])))
    for output in outputs:
        error.add_note(str(output))
    return error


def last_outputs(job: BaseJob, allocations: Sequence[Json], otherwise: Json, task: str = "") -> list[TaskOutput]:
    """Read the output of the tasks that have failed in some allocations, or else of a task of another one."""
    if failed := failed_outputs(job.nomad, allocations):
        return failed
    outputs = (read_output(job.nomad, otherwise, name) for name in ([task] if task else otherwise["TaskStates"]))
    return [output for output in outputs if output][:1]


@contextmanager
def explaining(job: BaseJob, what: str, *, allocation: str = "", task: str = "") -> Iterator[None]:
    """Turn an error of Nomad's API into a JobError; `what` is the request in words, such as ``scale web-3f9a1c``."""
    __tracebackhide__ = True
    try:
        yield
    except AgentApiError as cause:
        if cause.status is None:  # further requests would only wait as long again
            error = JobError(f"cannot {what}: {cause}")
        else:
            error = job_error(job, what, cause.message, allocation=allocation, task=task)
        error.is_transient = cause.is_transient or cause.status == NOT_FOUND or _NO_FILE in cause.message
        raise error from cause


def state_of(job: BaseJob, allocation: Json) -> str:
    """Describe an allocation in one line, with Nomad's reason unless it runs or is complete."""
    status = allocation["ClientStatus"]
    text = f"{allocation['Name']} of version {allocation['JobVersion']} on {job.host_name(allocation)} is {status}"
    if ending := Ending.of(allocation):
        text += f", and {ending}"
    if status in ("pending", "failed") and (event := last_event(allocation, {})):
        return f"{text}: {event}"
    return text


def note_allocations(error: BaseException, job: BaseJob) -> None:
    """Add the state of a job's newest allocations to an error; never raise."""
    with suppress(Exception):  # it must not hide the failure that it explains
        newest = sorted(job.nomad.job_allocations(job.id), key=lambda one: one["CreateIndex"])[-_MOST_ALLOCATIONS:]
        lines = [f"    {redact(state_of(job, one))}" for one in newest] or ["    none"]
        error.add_note("\n".join([f"the allocations of {job.id}:", *lines]))
