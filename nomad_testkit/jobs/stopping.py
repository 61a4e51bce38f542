"""Stop a job and its children, and wait until none of their allocations runs."""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.base import ENDED, BaseJob, has_due_evaluation
from nomad_testkit.wait import Deadline, Ok, Pending, pending_if_transient, wait_until

logger = logging.getLogger(__name__)

SUBMISSION = "nomad_testkit_submission"
"""The key in the meta block of a job that keeps its id; a random value tells it from another job with that id."""


def submission_of(spec: Mapping[str, Any]) -> str | None:
    """Return what tells a job that keeps its id from another one with that id."""
    return (spec.get("Meta") or {}).get(SUBMISSION)


@dataclass(frozen=True)
class Stop:
    """The stop of one job; see `Job.stop`."""

    _job: BaseJob

    def run(self, deadline: Deadline, *, purge: bool, before_purge: Callable[[], None]) -> None:
        """Stop the job first, so that it starts no more children. Raises AgentApiError and WaitTimeout."""
        job = self._job
        if not wait_until(f"the owner of {job.id}", self._is_own, deadline=deadline):
            return
        wait_until(f"deregistration of {job.id}", lambda: self._deregister(job.id), deadline=deadline)
        children = wait_until(f"the end of {job.id}", self._ended, deadline=deadline, where=job.nomad.address)
        if not purge:
            return
        before_purge()
        # Only now: since 1.8, Nomad forgets a purged job's allocations at once, while their tasks still run.
        for job_id in (*children, job.id):
            wait_until(f"purge of {job_id}", partial(self._deregister, job_id, purge=True), deadline=deadline)

    @pending_if_transient
    def _is_own(self) -> Ok[bool]:
        """Return whether the job in Nomad is this submission; a job with a unique id always is."""
        if (submission := submission_of(self._job.spec)) is None:
            return Ok(True)
        current = self._job.nomad.find_job(self._job.id)
        if current is not None and submission_of(current) != submission:
            logger.warning("the job %s is not stopped: somebody else has submitted its current version", self._job.id)
        return Ok(current is not None and submission_of(current) == submission)

    @pending_if_transient
    def _deregister(self, job_id: str, *, purge: bool = False) -> Ok[None]:
        try:
            self._job.nomad.deregister(job_id, purge=purge)
        except AgentApiError as error:
            if error.status != 404:
                raise
        return Ok(None)

    @pending_if_transient
    def _ended(self) -> Ok[list[str]] | Pending:
        """Return the ids of all children once no allocation is left; stop those that are alive or were just started.

        The job itself is among them: Nomad can overwrite its stop with what it was when its deployment succeeded.
        """
        jobs = self._job._family()
        alive = [str(job["ID"]) for job in jobs if not job.get("Stop")]
        for job_id in alive:
            waits = self._deregister(job_id)
            if isinstance(waits, Pending):
                return waits
        ids = [str(job["ID"]) for job in jobs if job["ID"] != self._job.id]
        every = [one for job_id in (self._job.id, *ids) for one in self._job.nomad.job_allocations(job_id)]
        self._job.history.allocation_ids.update(allocation["ID"] for allocation in every)
        left = [allocation for allocation in every if allocation["ClientStatus"] not in ENDED]
        dead = self._dead_nodes() if left else ()
        left = [allocation for allocation in left if allocation["NodeID"] not in dead]
        # A job that is purged before its last evaluation can leave a deployment, of which servers of 1.11.3 crash.
        if not left and any(has_due_evaluation(self._job.nomad.job_evaluations(job["ID"])) for job in jobs):
            return Pending("Nomad has not evaluated its end")
        if not left:
            # Their allocations are only known at the next look.
            return Pending(f"{', '.join(alive)} was just stopped") if alive else Ok(ids)
        names = (
            f"{alloc['Name']} on {alloc.get('NodeName') or alloc['NodeID']} is {alloc['ClientStatus']}"
            for alloc in left
        )
        return Pending("; ".join(names))

    def _dead_nodes(self) -> set[str]:
        """List the nodes that will not report the end of an allocation, which Nomad then shows as running for good."""
        with suppress(AgentApiError):  # a token may lack node:read
            gone = self._job._gone()
            return {
                node["ID"] for node in self._job.nomad.nodes() if node["Status"] == "down" or node["Address"] in gone
            }
        return set()
