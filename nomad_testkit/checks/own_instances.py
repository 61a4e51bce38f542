"""Which instances of a service belong to the test's jobs, and whether they show the jobs' last changes yet."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Self

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.service_health import ServiceInstance
from nomad_testkit.cluster.check import ClusterView, Settling, Verdict, own_jobs_of
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.base import has_due_evaluation
from nomad_testkit.jobs.deployments import Deployment, why_failed
from nomad_testkit.jobs.failures import NOT_FOUND
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.services import group_services
from nomad_testkit.jobs.task_runs import SECOND, is_batch
from nomad_testkit.jobs.versions import expected_version, why_behind
from nomad_testkit.wait import Broken, Ok, Pending

Json = Mapping[str, Any]
Objection = Pending | Broken | None
"""Why instances that look right prove nothing; None if they do."""


@dataclass(frozen=True)
class OwnInstances:
    """The test's jobs that have to do with one service, read just before its instances."""

    service: str
    jobs: tuple[_JobNow, ...]
    allocation_ids: frozenset[str] | None
    """Those whose instances count; None if the name is not the test's, so that all do."""

    @classmethod
    def of(cls, cluster: ClusterView, service: str, *, also_former: bool = False) -> Self:
        """Query the jobs. With `also_former`, a name stays the test's after its job is gone. Raises AgentApiError."""
        own = own_jobs_of(cluster)
        owners = own.owners(service)
        jobs = tuple(_JobNow.read(job, service) for job in dict.fromkeys([*owners, *own.followed(service)]))
        if also_former:
            owners += own.former_owners(service)
        if not owners:
            return cls(service, jobs, None)
        return cls(service, jobs, frozenset().union(*(job._changes.allocation_ids for job in owners)))

    def among(self, instances: Iterable[ServiceInstance], count: int | None = None) -> tuple[ServiceInstance, ...]:
        """Drop the instances of others. A `count` may or may not include those that canaries are to replace."""
        ids = self.allocation_ids
        own = tuple(one for one in instances if ids is None or one.allocation in ids)
        held = {allocation for job in self.jobs for allocation in job.held_back()}
        current = tuple(one for one in own if one.allocation not in held)
        return current if len(current) == count else own

    def objection(self, instances: Sequence[ServiceInstance], count: int | None = None) -> Objection:
        """Judge whether some instances are evidence; `count` is how many are expected, or None for any."""
        found = [objection for job in self.jobs for objection in job.objections(instances, count)]
        return max(found, key=_weight, default=None)


def _weight(objection: Pending | Broken) -> tuple[bool, bool, float]:
    if isinstance(objection, Settling):
        return False, False, objection.seconds
    return isinstance(objection, Broken), True, 0.0


def unless(verdict: Verdict, objections: Iterable[Objection]) -> Verdict:
    """Return a verdict, unless it is a pass without evidence, or a wait that is in vain."""
    strongest = max((one for one in objections if one is not None), key=_weight, default=None)
    if strongest is not None and (isinstance(verdict, Ok) or isinstance(strongest, Broken)):
        return strongest
    return verdict


@dataclass(frozen=True)
class _JobNow:
    """One job as Nomad has it, as far as one of its services depends on that."""

    job: Job
    service: str
    asked_at: float
    spec: Json
    allocations: Sequence[Json] = ()
    deployments: Sequence[Deployment] = ()
    lag: str = ""
    """Why the allocations cannot show the last change yet."""

    @classmethod
    def read(cls, job: Job, service: str) -> Self:
        """Query a server. If none responds the last list will do, since a service can be healthy without Nomad."""
        known = cls(job, service, time.monotonic(), job.spec | {"Version": job.version})
        try:
            return known._queried()
        except AgentApiError as error:
            if error.status == NOT_FOUND:
                return known
            if job._changes.listed is None:
                raise
            return replace(known, allocations=job._changes.listed)

    def _queried(self) -> Self:
        job, nomad = self.job, self.job.nomad
        if job.launches:
            children = [child["ID"] for child in job.children()]
            job._changes.see([one for child in children for one in nomad.job_allocations(child, stale=True)])
            return self
        # Before the allocations: the scheduler may finish between the two requests.
        is_due = job._changes.has_changes and has_due_evaluation(nomad.job_evaluations(job.id, stale=True))
        spec = nomad.job(job.id, stale=True)
        deployments = [Deployment.parse(row) for row in nomad.job_deployments(job.id, stale=True)]
        job._changes.see(allocations := nomad.job_allocations(job.id, stale=True))
        lag = why_behind(spec["Version"], expected_version(nomad, job, spec["Version"])) or ""
        if is_due and not lag:
            lag = "has a change that the scheduler has not looked at yet"
        return replace(self, spec=spec, allocations=allocations, deployments=deployments, lag=lag)

    @property
    def _failure(self) -> str | None:
        return why_failed(self.deployments, self.spec["Version"], self.job.version)

    @property
    def _canaries(self) -> Mapping[str, Json]:
        """The state of each group whose canaries have not been promoted."""
        current = (one for one in self.deployments if one.version == self.spec["Version"])
        return {group: state for one in current for group, state in one.canaries.items()}

    def _is_outdated(self, allocation: Json) -> bool:
        return bool(allocation["JobVersion"] != self.spec["Version"])

    def held_back(self) -> set[str]:
        """Return the allocations of earlier versions that Nomad keeps until a promotion."""
        wanted = (one for one in self.allocations if one["DesiredStatus"] == "run")
        return {one["ID"] for one in wanted if self._is_outdated(one) and one["TaskGroup"] in self._canaries}

    def objections(self, instances: Sequence[ServiceInstance], count: int | None) -> Iterator[Pending | Broken]:
        """Yield all that keeps the instances from being evidence."""
        changes, failure = self.job._changes, self._failure
        if self.lag:
            yield Pending(f"{self.job.id} {self.lag}")
        if failure and changes.version_index and not changes.is_failure_known and count != 0:
            yield Broken(f"{self.job.id} is not deployed: {failure}")
        # After a failed update, earlier versions are what is left to serve.
        allowed = {one["ID"] for one in self.allocations} if failure else self.held_back()

        by_allocation = {instance.allocation: instance for instance in instances}
        for allocation in self.allocations:
            instance = by_allocation.get(allocation["ID"])
            if self._is_outdated(allocation) and allocation["ID"] in allowed:
                continue
            if instance is None:
                yield from self._of_unregistered(allocation, count)
            elif self._is_outdated(allocation):
                yield Pending(f"{allocation['Name']} of version {allocation['JobVersion']} is still registered")
            else:
                yield from self._of_registered(allocation, instance)
        if count != 0 and not failure:
            yield from self._of_canaries(by_allocation.keys())

    def _of_registered(self, allocation: Json, instance: ServiceInstance) -> Iterator[Pending]:
        changes, blocks = self.job._changes, self._blocks(allocation["TaskGroup"])
        parsed = ParsedAllocation.parse(allocation, self._group(allocation["TaskGroup"]), finite=is_batch(self.spec))
        # A lost client's tasks may still serve, and its Consul agent knows better than Nomad.
        if changes.has_changes and parsed.desired != "run" and parsed.status != "lost":
            yield Pending(f"{parsed}, and still registered")
        if parsed.id in changes.touched and (parsed.idle or parsed.status in ("pending", "failed", "complete")):
            yield Pending(str(parsed))
        checks = [check for block in blocks for check in block.get("Checks") or ()]
        # Nomad registers a service a moment before its checks, and a check can begin as passing.
        declared = min((len(block.get("Checks") or ()) for block in blocks), default=0)
        is_assumed = len(instance.checks) < declared or any(one.get("InitialStatus") == "passing" for one in checks)
        if is_assumed or changes.predates_change(allocation):
            yield from self._settling(allocation, max(map(_seconds_to_fail, checks), default=0.0))

    def _of_unregistered(self, allocation: Json, count: int | None) -> Iterator[Pending]:
        """After a change, the absence of an instance may be the very thing that it has broken."""
        is_wanted = allocation["DesiredStatus"] == "run" and not allocation.get("NextAllocation")
        if not self.job._changes.has_changes or not is_wanted or allocation["ClientStatus"] == "complete":
            return
        if not self._blocks(allocation["TaskGroup"], exactly=True):
            return
        parsed = ParsedAllocation.parse(allocation)
        if count == 0 and parsed.status == "pending":
            yield Pending(f"{parsed}; it is about to register {self.service}")
        elif count is None and not self._failure and not self.job._crashes.is_disturbed():
            yield Pending(f"{parsed}; it has no passing instance of {self.service}")
        else:
            yield from self._settling(allocation, 0.0)

    def _of_canaries(self, registered: Iterable[str]) -> Iterator[Pending]:
        for group, state in self._canaries.items():
            found = len(set(registered).intersection(state.get("PlacedCanaries") or ()))
            if found < state["DesiredCanaries"] and self._blocks(group, exactly=True):
                yield Pending(f"{found} of {state['DesiredCanaries']} canaries of group {group!r} are registered")

    def _settling(self, allocation: Json, period: float) -> Iterator[Settling]:
        if seconds := self.job._changes.seconds_to_settle(allocation, self.asked_at, period):
            yield Settling(f"{allocation['Name']} has no results yet from after the last change", seconds=seconds)

    def _group(self, name: str) -> Json:
        groups: Sequence[Json] = self.spec["TaskGroups"]
        return next((group for group in groups if group["Name"] == name), {"Name": name})

    def _blocks(self, group: str, *, exactly: bool = False) -> list[Json]:
        """List a group's blocks for the service; unless `exactly`, those whose names only a client completes do too."""
        named = list(group_services(self.spec, self._group(group)))
        same: list[Json] = [block for name, block in named if name.lower() == self.service.lower()]
        if same or exactly:
            return same
        return [block for name, block in named if "${" in name]


def _seconds_to_fail(check: Json) -> float:
    """Return how long a health check can still be listed as passing after its task has broken."""
    runs = check.get("FailuresBeforeWarning") or check.get("FailuresBeforeCritical") or 1
    return float(runs * ((check.get("Interval") or 0) + (check.get("Timeout") or 0)) / SECOND)
