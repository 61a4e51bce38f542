"""The base of the checks that expect a service to work."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TypeVar

from nomad_testkit.cluster.check import Check, ClusterView, NotLookedAt, Verdict, own_jobs_of
from nomad_testkit.cluster.freshness import Settling, Unnoticed
from nomad_testkit.jobs.job import Job
from nomad_testkit.wait import Pending

ObservationT = TypeVar("ObservationT")

_OF_AGENTS = ("consul", "nomad", "nomad-client")


class ServiceCheck(Check[ObservationT]):
    """An expectation of a service, which the test's jobs may register."""

    service: str

    def _watched_jobs(self, cluster: ClusterView) -> Sequence[Job]:
        own = own_jobs_of(cluster)
        return [*own.owners(self.service), *own.followed(self.service)]

    def _look(self, cluster: ClusterView) -> Verdict | NotLookedAt:
        """A name that none of the test's jobs registers may be a mistake, such as a job's name for its service's."""
        verdict = super()._look(cluster)
        if not isinstance(verdict, Pending) or isinstance(verdict, Settling | Unnoticed) or self.service in _OF_AGENTS:
            return verdict
        names = own_jobs_of(cluster).services()
        if not names or self.service.lower() in map(str.lower, names):
            return verdict
        # Not in the first line, which acceptances hold.
        return replace(verdict, seen=f"{verdict.seen}\n    the test's jobs register only {', '.join(names)}")
