"""The base of the checks that expect a service to work."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.replacements import replacement_lines, unreplaced
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.cluster.check import Check, ClusterView, NotLookedAt, Verdict, own_jobs_of
from nomad_testkit.cluster.freshness import Settling, Unnoticed
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.endings import Ending
from nomad_testkit.jobs.job import Job
from nomad_testkit.wait import Pending, with_lines

_OF_AGENTS = ("consul", "nomad", "nomad-client")
_MOST_SHOWN = 3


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
        return with_lines(verdict, self._hints(cluster))

    def _hints(self, cluster: ClusterView) -> Iterator[str]:
        """Yield why an instance may be missing: a job's name is taken for its service's, or an allocation is."""
        own = own_jobs_of(cluster)
        names = own.services()
        if names and self.service.lower() not in map(str.lower, names):
            yield f"the test's jobs register only {', '.join(names)}"
        for job in own.owners(self.service):
            if job.launches or not _misses_allocations(job):
                continue
            with suppress(AgentApiError):
                state = explained_state(cluster, job.nomad, job, stale=True)
                if why := why_no_place(state):
                    yield f"{job.id} is not placed: {why}"
                yield from (str(alloc) for alloc in unreplaced(state)[:_MOST_SHOWN] if not alloc.ending)
                yield from replacement_lines(state)


def _misses_allocations(job: Job) -> bool:
    """Return whether a job had no allocation at the last look, or one that has ended without a replacement."""
    last = [one for one in job.history.listed or () if not one.get("NextAllocation")]
    return not job.history.allocation_ids or any(one["ClientStatus"] == "failed" or Ending.of(one) for one in last)
