"""One of the test's jobs as Nomad has it, and what keeps its instances of a service from being evidence."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Any, Self

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.service_health import ServiceInstance
from nomad_testkit.cluster.freshness import Freshness, Settling
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.base import has_due_evaluation
from nomad_testkit.jobs.deployments import Deployment, why_failed
from nomad_testkit.jobs.effects import seconds_to_fail
from nomad_testkit.jobs.failures import NOT_FOUND
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.services import group_services
from nomad_testkit.jobs.task_runs import is_batch
from nomad_testkit.jobs.versions import expected_version, why_behind
from nomad_testkit.wait import Broken, Pending

Json = Mapping[str, Any]


class _Standing(Enum):
    """What an allocation is to the job's current version."""

    CURRENT = auto()
    OUTDATED = auto()
    """Of an earlier version, and to be replaced."""
    HELD_BACK = auto()
    """Of an earlier version, which Nomad keeps until a promotion."""
    SURVIVOR = auto()
    """Of an earlier version, which is what is left to serve after a failed update."""


@dataclass(frozen=True)
class ServiceJob:
    """One job as Nomad has it, as far as one of its services depends on that."""

    job: Job
    service: str
    freshness: Freshness
    spec: Json
    allocations: Sequence[Json] = ()
    deployments: Sequence[Deployment] = ()
    lag: str = ""
    """Why the allocations cannot show the last change yet."""

    @classmethod
    def read(cls, job: Job, service: str, freshness: Freshness) -> Self:
        """Query a server. If none responds the last list will do, since a service can be healthy without Nomad."""
        known = cls(job, service, freshness, job.spec | {"Version": job.version})
        try:
            return known._queried()
        except AgentApiError as error:
            if error.status == NOT_FOUND:
                return known
            if job.history.listed is None:
                raise
            return replace(known, allocations=job.history.listed)

    def _queried(self) -> Self:
        job, nomad = self.job, self.job.nomad
        if job.launches:
            job.history.see(job.all_allocations(stale=True))
            return self
        # Before the allocations: the scheduler may finish between the two requests.
        is_due = self._is_changed and has_due_evaluation(nomad.job_evaluations(job.id, stale=True))
        spec = nomad.job(job.id, stale=True)
        deployments = [Deployment.parse(row) for row in nomad.job_deployments(job.id, stale=True)]
        job.history.see(allocations := nomad.job_allocations(job.id, stale=True))
        lag = why_behind(spec["Version"], expected_version(nomad, job, spec["Version"])) or ""
        if is_due and not lag:
            lag = "has a change that the scheduler has not looked at yet"
        return replace(self, spec=spec, allocations=allocations, deployments=deployments, lag=lag)

    @property
    def _is_changed(self) -> bool:
        """Whether the test has changed the job since its submission."""
        verb = self.job.changes.last_verb(self.job)
        return verb is not None and not verb.is_submission

    def _predates_change(self, allocation: Json) -> bool:
        verb = self.job.changes.last_verb(self.job)
        return verb is not None and allocation["CreateIndex"] < verb.index

    @property
    def _failure(self) -> str | None:
        return why_failed(self.deployments, self.spec["Version"], self.job.version)

    @property
    def _canaries(self) -> Mapping[str, Json]:
        """The state of each group whose canaries have not been promoted."""
        current = (one for one in self.deployments if one.version == self.spec["Version"])
        return {group: state for one in current for group, state in one.canaries.items()}

    def _standing(self, allocation: Json) -> _Standing:
        if allocation["JobVersion"] == self.spec["Version"]:
            return _Standing.CURRENT
        if allocation["DesiredStatus"] == "run" and allocation["TaskGroup"] in self._canaries:
            return _Standing.HELD_BACK
        return _Standing.SURVIVOR if self._failure else _Standing.OUTDATED

    def held_back(self) -> set[str]:
        """Return the allocations of earlier versions that Nomad keeps until a promotion."""
        return {one["ID"] for one in self.allocations if self._standing(one) is _Standing.HELD_BACK}

    def lost(self) -> set[str]:
        """Return the allocations whose client Nomad has given up."""
        return {one["ID"] for one in self.allocations if one["ClientStatus"] in ("lost", "unknown")}

    def objections(self, instances: Sequence[ServiceInstance], count: int | None) -> Iterator[Pending | Broken]:
        """Yield all that keeps the instances from being evidence."""
        failure = self._failure
        if self.lag:
            yield Pending(f"{self.job.id} {self.lag}")
        if failure and self.job.history.is_failure_news and count != 0:
            yield Broken(f"{self.job.id} is not deployed: {failure}")

        by_allocation = {instance.allocation: instance for instance in instances}
        for allocation in self.allocations:
            instance, standing = by_allocation.get(allocation["ID"]), self._standing(allocation)
            if standing in (_Standing.HELD_BACK, _Standing.SURVIVOR):
                yield from self._of_kept(allocation) if instance else ()
            elif instance is None:
                yield from self._of_unregistered(allocation, count)
            elif standing is _Standing.OUTDATED:
                yield Pending(f"{allocation['Name']} of version {allocation['JobVersion']} is still registered")
            else:
                yield from self._of_registered(allocation, instance)
        yield from self._of_forgotten(by_allocation.keys())
        if count != 0 and not failure:
            yield from self._of_canaries(by_allocation.keys())

    def _of_forgotten(self, registered: Iterable[str]) -> Iterator[Pending]:
        """Nomad's garbage collection removes an allocation that has ended, but not an instance that it has left."""
        if self.job.launches:  # its children's allocations are not listed
            return
        listed = {allocation["ID"] for allocation in self.allocations}
        for allocation_id in sorted(self.job.history.allocation_ids.intersection(registered) - listed):
            yield Pending(f"the allocation {allocation_id[:8]} of {self.job.id} is gone, and still registered")

    def _of_kept(self, allocation: Json) -> Iterator[Settling]:
        """The update has not touched it, but another action may have."""
        group = self._group(allocation["TaskGroup"])
        period = seconds_to_fail(checks_of(blocks_of(self.spec, group, self.service)))
        parsed = ParsedAllocation.parse(allocation)
        yield from _settling(allocation, self.freshness.seconds_left_by_others(self.job, parsed, group, period))

    def _of_registered(self, allocation: Json, instance: ServiceInstance) -> Iterator[Pending]:
        group = self._group(allocation["TaskGroup"])
        blocks = blocks_of(self.spec, group, self.service)
        parsed = ParsedAllocation.parse(allocation, group, finite=is_batch(self.spec))
        # A lost client's tasks may still serve, and its Consul agent knows better than Nomad.
        is_stopped = self._is_changed and parsed.desired != "run" and parsed.status != "lost"
        if is_stopped or parsed.status in ("failed", "complete"):
            yield Pending(f"{parsed}, and still registered")
        elif self._predates_change(allocation) and (parsed.idle or parsed.status == "pending"):
            yield Pending(str(parsed))
        period = seconds_to_fail(checks := checks_of(blocks))
        yield from _settling(allocation, self.freshness.seconds_left_of(self.job, parsed, group, period))
        # Nomad registers a service a moment before its checks, and a check can begin as passing.
        declared = min((len(block.get("Checks") or ()) for block in blocks), default=0)
        if len(instance.checks) < declared or any(one.get("InitialStatus") == "passing" for one in checks):
            yield from self._since_start(allocation, period)

    def _of_unregistered(self, allocation: Json, count: int | None) -> Iterator[Pending]:
        """After a change, the absence of an instance may be the very thing that it has broken."""
        is_wanted = allocation["DesiredStatus"] == "run" and not allocation.get("NextAllocation")
        if not self._is_changed or not is_wanted or allocation["ClientStatus"] == "complete":
            return
        group = self._group(allocation["TaskGroup"])
        if not blocks_of(self.spec, group, self.service, exactly=True):
            return
        parsed = ParsedAllocation.parse(allocation)
        if count == 0 and parsed.status == "pending":
            yield Pending(f"{parsed}; it is about to register {self.service}")
        elif count is None and not self._failure and not self.job.crashes.is_disturbed():
            yield Pending(f"{parsed}; it has no passing instance of {self.service}")
        elif self._predates_change(allocation):
            yield from _settling(allocation, self.freshness.seconds_left_of(self.job, parsed, group))
        else:
            yield from self._since_start(allocation, 0.0)

    def _since_start(self, allocation: Json, period: float) -> Iterator[Settling]:
        return _settling(allocation, self.freshness.too_early(self.job.history.seen_since(allocation), period))

    def _of_canaries(self, registered: Collection[str]) -> Iterator[Pending]:
        for name, state in self._canaries.items():
            found = len(set(registered).intersection(state.get("PlacedCanaries") or ()))
            group = self._group(name)
            if found < state["DesiredCanaries"] and blocks_of(self.spec, group, self.service, exactly=True):
                yield Pending(f"{found} of {state['DesiredCanaries']} canaries of group {name!r} are registered")

    def _group(self, name: str) -> Json:
        groups: Sequence[Json] = self.spec["TaskGroups"]
        return next((group for group in groups if group["Name"] == name), {"Name": name})


def _settling(allocation: Json, seconds: float) -> Iterator[Settling]:
    if seconds:
        yield Settling(f"{allocation['Name']} has no results yet from after the last change", seconds=seconds)


def blocks_of(spec: Json, group: Json, service: str, *, exactly: bool = False) -> list[Json]:
    """List a group's blocks for a service; unless `exactly`, those whose names only a client completes do too."""
    named = list(group_services(spec, group))
    same: list[Json] = [block for name, block in named if name.lower() == service.lower()]
    if same or exactly:
        return same
    return [block for name, block in named if "${" in name]


def checks_of(blocks: Iterable[Json]) -> list[Json]:
    """List the health checks of some service blocks."""
    return [check for block in blocks for check in block.get("Checks") or ()]
