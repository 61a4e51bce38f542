"""Which instances of a service belong to the test's jobs, and whether they show its last changes yet."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Self

from nomad_testkit.checks.service_health import ServiceInstance
from nomad_testkit.checks.service_jobs import ServiceJob, blocks_of, checks_of
from nomad_testkit.cluster.check import ClusterView, Verdict, own_jobs_of, seen_in
from nomad_testkit.cluster.freshness import Freshness, Settling, Unnoticed
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.effects import seconds_to_fail, seconds_to_render
from nomad_testkit.jobs.job import Job
from nomad_testkit.wait import Broken, Ok, Pending, led_by, with_lines

Objection = Pending | Broken | None
"""Why instances that look right prove nothing; None if they do."""


@dataclass(frozen=True)
class OwnInstances:
    """The test's jobs that have to do with one service, read just before its instances."""

    service: str
    jobs: tuple[ServiceJob, ...]
    allocation_ids: frozenset[str] | None
    """Those whose instances count; None if the name is not the test's, so that all do."""
    cluster: ClusterView
    freshness: Freshness

    @classmethod
    def of(cls, cluster: ClusterView, service: str, *, also_former: bool = False) -> Self:
        """Query the jobs. With `also_former`, a name stays the test's after its job is gone. Raises AgentApiError."""
        own = own_jobs_of(cluster)
        owners = own.owners(service)
        concerned = list(dict.fromkeys([*owners, *own.followed(service)]))
        freshness = Freshness(cluster, concerned)
        jobs = tuple(ServiceJob.read(job, service, freshness) for job in concerned)
        if also_former:
            owners += own.former_owners(service)
        return cls(service, jobs, allocations_of(owners) if owners else None, cluster, freshness)

    def among(self, instances: Iterable[ServiceInstance], count: int | None = None) -> tuple[ServiceInstance, ...]:
        """Drop the instances of others. A `count` may or may not include those that canaries are to replace."""
        ids = self.allocation_ids
        own = tuple(one for one in instances if ids is None or one.allocation in ids)
        if count != 0:
            own = tuple(one for one in own if not self._is_lost(one))
        held = {allocation for job in self.jobs for allocation in job.held_back()}
        current = tuple(one for one in own if one.allocation not in held)
        return current if len(current) == count else own

    def _is_lost(self, instance: ServiceInstance) -> bool:
        """Consul keeps the instances of a host that is cut off as critical, also after Nomad has given them up."""
        is_given_up = any(instance.allocation in job.lost() for job in self.jobs)
        if not is_given_up or not instance.failing:
            return False
        return self.freshness.outages.cuts_off("consul", partial(self.freshness.host_of, instance.listed))

    def objection(self, instances: Sequence[ServiceInstance], count: int | None = None) -> Objection:
        """Judge whether some instances are evidence; `count` is how many are expected, or None for any."""
        found: list[Objection] = [objection for job in self.jobs for objection in job.objections(instances, count)]
        passing = [instance for instance in instances if not instance.failing]
        for instance in passing:
            # Nomad's own checks are read from the client, which then is not cut off.
            if instance.is_in_consul:
                find_host = partial(self.freshness.host_of, instance.listed)
                found.append(self.freshness.outages.objection("consul", find_host))
        known = {allocation["ID"] for job in self.jobs for allocation in job.allocations}
        found.append(self._of_others([instance for instance in passing if instance.allocation not in known]))
        return strongest(found)

    def _of_others(self, instances: Sequence[ServiceInstance]) -> Settling | None:
        """The test's actions also reach the jobs that it has not submitted, and services without a job."""
        if not instances or not self.freshness.has_actions():
            return None
        of_job = next((self._delay_of(one.allocation) for one in instances if one.allocation), 0.0)
        seconds = max(
            self.freshness.seconds_left(partial(self.freshness.host_of, one.listed), max(of_job, one.period))
            for one in instances
        )
        if seconds:
            return Settling(f"service {self.service} has no results yet from after the last change", seconds=seconds)
        return None

    def _delay_of(self, allocation_id: str) -> float:
        """Return how late the health checks of an allocation show a change; 0 if Nomad does not tell."""
        for server in self.cluster.nomad_servers:
            with suppress(AgentApiError):
                allocation = server.nomad.get(f"/v1/allocation/{allocation_id}", stale="true")
                spec = allocation["Job"]
                group = next(group for group in spec["TaskGroups"] if group["Name"] == allocation["TaskGroup"])
                return seconds_to_render(group) + seconds_to_fail(checks_of(blocks_of(spec, group, self.service)))
        return 0.0


def allocations_of(jobs: Iterable[Job]) -> frozenset[str]:
    """Return the ids of all allocations that some jobs are known to have had."""
    return frozenset().union(*(job.history.allocation_ids for job in jobs))


def strongest(objections: Iterable[Objection]) -> Objection:
    """Return the objection that matters most: what cannot pass, what fails, an unnoticed fault, the longest wait."""

    def weight(objection: Pending | Broken) -> tuple[int, float]:
        match objection:
            case Settling():
                return 0, objection.seconds
            case Unnoticed():
                return 1, objection.seconds
            case Pending():
                return 2, 0.0
            case Broken():
                return 3, 0.0

    return max((one for one in objections if one is not None), key=weight, default=None)


def unless(verdict: Verdict, objections: Iterable[Objection]) -> Verdict:
    """Apply the strongest objection to a verdict.

    Any objection overrides Ok. A Broken one overrides a symptom too, which stays below it. One that names a defect, and
    not only a lack of fresh evidence, comes before the symptom.
    """
    objection = strongest(objections)
    if objection is None:
        return verdict
    if isinstance(verdict, Ok):
        return objection
    if isinstance(objection, Broken):
        return with_lines(objection, [seen_in(verdict)])
    if isinstance(verdict, Broken) or isinstance(objection, Settling | Unnoticed):
        return verdict
    return led_by(objection.seen, verdict)
