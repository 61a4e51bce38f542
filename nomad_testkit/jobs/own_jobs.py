"""The jobs that the running test has in one cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from nomad_testkit.jobs.postponed import PostponedStops

if TYPE_CHECKING:
    from nomad_testkit.jobs.job import Job


class OwnJobs:
    """What `Cluster.submitted` and `Cluster.job` have returned. The plugin tells it where a test begins and ends."""

    def __init__(self) -> None:
        self.submitted: list[Job] = []
        """Those whose blocks are open, also in fixtures."""
        self.postponed = PostponedStops()
        self._found: list[Job] = []
        self._ended: list[Job] | None = None
        """Those whose blocks have ended; None outside a test, where nothing would bound the list."""

    def begin_test(self) -> None:
        """Remember ended jobs from now on."""
        self._ended = []

    def end_test(self) -> None:
        """Forget all jobs whose blocks are not open."""
        self._found, self._ended = [], None

    @contextmanager
    def running(self, job: Job) -> Iterator[None]:
        """Own a job during its block."""
        self.submitted.append(job)
        try:
            yield
        finally:
            self.submitted.remove(job)
            if self._ended is not None:
                self._ended.append(job)

    def note_change(self, job: Job) -> None:
        """Follow a job that the test has only found, once it has changed it."""
        if job not in self._found:
            self._found.append(job)

    def owners(self, service: str) -> list[Job]:
        """List the submitted jobs that register a service."""
        return [job for job in _with_children(self.submitted) if _registers(job, service)]

    def former_owners(self, service: str) -> list[Job]:
        """List the submitted jobs that have registered a service before their end, or in an earlier version."""
        ended = [job for job in _with_children(self._ended or ()) if _registers(job, service)]
        every = _with_children([*self.submitted, *(self._ended or ())])
        return list(dict.fromkeys([*ended, *(job for job in every if _has_dropped(job, service))]))

    def followed(self, service: str) -> list[Job]:
        """List the other jobs whose changes affect a service, although not all of its instances need be theirs."""
        found = [job for job in self._found if _registers(job, service)]
        return [*found, *(job for job in (*self.submitted, *self._found) if _has_dropped(job, service))]


def _with_children(jobs: Iterable[Job]) -> list[Job]:
    return [job for parent in list(jobs) for job in parent._with_dispatched()]


def _registers(job: Job, service: str) -> bool:
    return service.lower() in map(str.lower, job.services)  # Consul ignores the case of names


def _has_dropped(job: Job, service: str) -> bool:
    return service.lower() in job._changes.former_services and not _registers(job, service)
