"""The base of the checks that expect a service to work."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.cluster.check import Check, ClusterView, NotLookedAt, Verdict, own_jobs_of
from nomad_testkit.cluster.freshness import Settling, Unnoticed
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.job import Job
from nomad_testkit.wait import Pending

_OF_AGENTS = ("consul", "nomad", "nomad-client")


class ServiceCheck[ObservationT](Check[ObservationT]):
    """An expectation of a service, which the test's jobs may register."""

    service: str

    def _watched_jobs(self, cluster: ClusterView) -> Sequence[Job]:
        own = own_jobs_of(cluster)
        return [*own.owners(self.service), *own.followed(self.service)]

    def _look(self, cluster: ClusterView) -> Verdict | NotLookedAt:
        verdict = super()._look(cluster)
        if not isinstance(verdict, Pending) or isinstance(verdict, Settling | Unnoticed) or self.service in _OF_AGENTS:
            return verdict
        # Not in the first line, which acceptances hold.
        return replace(verdict, seen="\n    ".join([verdict.seen, *self._hints(cluster)]))

    def _hints(self, cluster: ClusterView) -> Iterator[str]:
        """Yield why there may be no instance: a job's name is taken for its service's, or the job has no place."""
        own = own_jobs_of(cluster)
        names = own.services()
        if names and self.service.lower() not in map(str.lower, names):
            yield f"the test's jobs register only {', '.join(names)}"
        for job in own.owners(self.service):
            if job.launches or job.history.allocation_ids:
                continue
            with suppress(AgentApiError):
                if why := why_no_place(explained_state(cluster, job.nomad, job, stale=True)):
                    yield f"{job.id} is not placed: {why}"
