"""The jobs that the running test has in one cluster."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from nomad_testkit.jobs.postponed import PostponedStops
lazy from nomad_testkit.jobs.job import Job


class OwnJobs:
    """What `Cluster.submitted` and `Cluster.job` have returned. The plugin tells it where a test begins and ends."""

    def __init__(self) -> None:
        self.submitted: list[Job] = []
        """Those whose blocks are open, also in fixtures."""
        self.postponed = PostponedStops()
        self._found: list[Job] = []
        self._ended: list[Job] | None = None
        """Those whose blocks have ended; None outside a test, where nothing would bound the list."""

    def is_in_test(self) -> bool:
        """Return whether a test is running, with its setup and teardown."""
        return self._ended is not None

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

    def note_found(self, job: Job) -> None:
        """Count a job that Nomad had already as the test's, until the test ends."""
        self._found.append(job)

    def of_test(self) -> list[Job]:
        """List all jobs of the test: those with open blocks, the found ones, and the ended ones, the latest first."""
        return [*self.submitted, *self._found, *reversed(self._ended or ())]

    def services(self) -> list[str]:
        """List the names of the services that the test's jobs register."""
        return sorted({name for job in _with_children([*self.submitted, *self._found]) for name in job.services})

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
        changed = [job for job in self._found if job.changes.last_verb(job)]
        found = [job for job in changed if _registers(job, service)]
        return [*found, *(job for job in (*self.submitted, *changed) if _has_dropped(job, service))]


def _with_children(jobs: Iterable[Job]) -> list[Job]:
    return [job for parent in list(jobs) for job in parent.with_dispatched()]


def _registers(job: Job, service: str) -> bool:
    return service.lower() in map(str.lower, job.services)  # Consul ignores the case of names


def _has_dropped(job: Job, service: str) -> bool:
    return service.lower() in job.history.former_services and not _registers(job, service)
