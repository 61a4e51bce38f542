"""A job's current version as one Nomad server knows it: what runs, what is complete, and what may still come."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Literal

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.checks.allocations import Allocation, will_replace
from nomad_testkit.checks.capacity import explaining_clients
from nomad_testkit.checks.deployments import Deployment
from nomad_testkit.checks.evaluations import Evaluation
from nomad_testkit.checks.placement import BY_VOLUMES, open_failures
from nomad_testkit.checks.system_jobs import LeftOut, counted, last_word, left_out
from nomad_testkit.checks.units import STEADY_SECONDS
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.demands import Client, Needs, unmet
from nomad_testkit.jobs.job import Job

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.nomad import NomadClient

Goal = Literal["running", "complete"]


@dataclass(frozen=True, slots=True)
class Scaled:
    """A group's new count, and who asked for it when."""

    count: int
    text: str

    @classmethod
    def parse(cls, group: str, event: Mapping[str, Any]) -> Scaled:
        """Read one of a group's events in GET /v1/job/:id/scale."""
        at = datetime.fromtimestamp(int(event["Time"]) / 1e9, UTC)
        why = f": {event['Message']}" if event.get("Message") else ""
        return cls(int(event["Count"]), f"group {group!r} was scaled to {event['Count']} at {at:%H:%M:%S} UTC{why}")


@dataclass(frozen=True, slots=True)
class JobState:
    """A job's current version as one Nomad server knows it, with its evaluations, deployments and allocations."""

    status: str
    allocations: tuple[Allocation, ...] = ()
    evaluations: tuple[Evaluation, ...] = ()
    """Those of the current version."""
    deployments: tuple[Deployment, ...] = ()
    clients: tuple[Client, ...] = ()
    """Those that are ready."""
    needs: tuple[Needs, ...] = ()
    rescheduling: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The reschedule block of each group."""
    version: int = 0
    everywhere: bool = False
    """Whether it runs on every client that it fits, whatever its groups' counts are."""
    asked_at: float = 0.0
    """When the server was asked, in seconds since the epoch."""
    launches: str = ""
    """``periodic`` or ``parameterized`` if it only starts other jobs."""
    scaled: Mapping[str, Scaled] = field(default_factory=dict)
    """The groups whose count somebody has changed since the job was submitted."""
    left_out: tuple[LeftOut, ...] = ()
    """The clients that a system job is not on, although its constraints select them."""
    in_flux: bool = False
    """Whether the scheduler worked on a system job while the server was queried."""
    volumes: tuple[str, ...] = ()
    """The states of the host volumes that it waits for."""
    remedy: str = ""
    """What would let it be placed on this kind of cluster."""

    @property
    def decisive(self) -> Sequence[Evaluation]:
        """The evaluations whose failures may still apply."""
        return last_word(self.evaluations) if self.everywhere else self.evaluations

    @property
    def running(self) -> tuple[Allocation, ...]:
        """The allocations that run, of any version."""
        return tuple(alloc for alloc in self.allocations if alloc.running)

    def reached(self, goal: Goal, alloc: Allocation) -> bool:
        """Whether an allocation is what the user wants now: complete, or running with all its tasks.

        One that was restarted or replaced a moment ago, after a failure, may be flapping, and does not count yet.
        """
        if goal == "complete":
            return alloc.complete
        fresh = alloc.troubled and 0 <= self.asked_at - alloc.started_at < STEADY_SECONDS
        return alloc.running and not alloc.idle and not fresh

    def done(self, goal: Goal, group: str) -> int:
        """Count the current version's allocations of a group that have reached the goal."""
        current = [alloc for alloc in self.allocations if alloc.group == group and alloc.version == self.version]
        return sum(self.reached(goal, alloc) for alloc in current)

    def alive(self, group: str) -> int:
        """Count the current version's allocations of a group that Nomad has placed and not stopped."""
        return sum(
            alloc.desired == "run"
            for alloc in self.allocations
            if alloc.group == group and alloc.version == self.version
        )

    def why_pending(self) -> tuple[str, ...]:
        """List what may still start allocations of a dead job: deployments, evaluations and due replacements."""
        return (
            *(
                f"{deployment} {deployment.status}"
                for deployment in self.deployments
                if deployment.version == self.version and deployment.goes_on
            ),
            *(_describe_evaluation(evaluation) for evaluation in self.evaluations if evaluation.unfinished),
            *(
                f"Nomad will replace {alloc.name}"
                for alloc in self.allocations
                if alloc.version == self.version and will_replace(alloc, self.rescheduling.get(alloc.group, {}))
            ),
        )


def _describe_evaluation(evaluation: Evaluation) -> str:
    until = f" until {evaluation.wait_until}" if evaluation.wait_until else ""
    return f"evaluation {evaluation.id[:8]} {'delayed' if until else 'pending'}{until}"


def job_state(
    nomad: NomadClient,
    job_id: str,
    *,
    asked: Mapping[str, int] | None = None,
    stale: bool = False,
    host_group: Callable[[Client], str] = lambda client: "",
) -> JobState:
    """Ask one server for a job, its evaluations, deployments and allocations. Raises AgentApiError.

    `asked` has the groups' counts as they were submitted. `host_group` returns the group of a client's host.
    """
    facts = nomad.job(job_id, stale=stale)
    job = Job(nomad, facts)
    groups: Mapping[str, Mapping[str, Any]] = {str(group["Name"]): group for group in facts["TaskGroups"] or ()}
    # Evaluations from before the current version are about an older one.
    since = int(facts["JobModifyIndex"])
    evaluations = tuple(Evaluation.parse(row) for row in nomad.job_evaluations(job_id, stale=stale))
    current = tuple(evaluation for evaluation in evaluations if evaluation.created >= since)
    clients = explaining_clients(nomad, current, stale=stale)
    # Before the allocations: those of a failed deployment then show why it failed.
    deployments = tuple(Deployment.parse(row) for row in nomad.job_deployments(job_id, stale=stale))
    by_class = {failure.group for evaluation in current for failure in evaluation.failures if failure.by_class}
    version, finite = int(facts["Version"]), facts["Type"] in ("batch", "sysbatch")
    allocations = tuple(
        Allocation.parse(row, groups.get(row["TaskGroup"]) if row.get("JobVersion") == version else None, finite=finite)
        for row in nomad.job_allocations(job_id, stale=stale)
        # A job that was purged before left allocations under the same id.
        if row["CreateIndex"] >= facts["CreateIndex"]
    )
    absent: tuple[LeftOut, ...] = ()
    in_flux = False
    if job.everywhere and not job.launches:
        allocations = counted(allocations, clients)
        if not facts["Stop"] and not any(evaluation.unfinished for evaluation in current):
            absent = tuple(left_out(nomad, facts, allocations, clients, host_group))
        in_flux = evaluations != tuple(map(Evaluation.parse, nomad.job_evaluations(job_id, stale=stale)))
    return JobState(
        status=str(facts["Status"]),
        allocations=allocations,
        evaluations=current,
        deployments=deployments,
        clients=clients,
        needs=tuple(
            Needs.parse(facts, group, unmet(nomad, facts, dict(group), clients) if group["Name"] in by_class else ())
            for group in groups.values()
        ),
        rescheduling={name: group.get("ReschedulePolicy") or {} for name, group in groups.items()},
        version=version,
        everywhere=job.everywhere,
        asked_at=time.time(),
        launches=job.launches,
        scaled=_scaled(nomad, job, asked or {}, stale=stale),
        left_out=absent,
        in_flux=in_flux,
        volumes=_awaited_volumes(nomad, facts, last_word(current) if job.everywhere else current),
    )


def _awaited_volumes(nomad: NomadClient, job: Mapping[str, Any], evaluations: Sequence[Evaluation]) -> tuple[str, ...]:
    """Describe the dynamic host volumes that were not ready yet when the scheduler missed them (GET /v1/volumes)."""
    missing = {one.group for one in open_failures(evaluations) if BY_VOLUMES in one.metric["ConstraintFiltered"]}
    wanted = {name for one in job["TaskGroups"] if one["Name"] in missing for name in Needs.parse(job, one).volumes}
    with suppress(AgentApiError):  # Nomad before 1.10 has none
        since = max((evaluation.created for evaluation in evaluations), default=0)
        return tuple(
            f"{volume['Name']!r} is {volume['State']}"
            for volume in (nomad.get("/v1/volumes", type="host") if wanted else ())
            # With per_alloc, the allocation's index follows the name.
            if wanted & {volume["Name"], volume["Name"].rpartition("[")[0]}
            and (volume["State"] == "pending" or (volume["State"] == "ready" and volume["ModifyIndex"] >= since))
        )
    return ()


def _scaled(nomad: NomadClient, job: Job, asked: Mapping[str, int], *, stale: bool) -> Mapping[str, Scaled]:
    """Find who changed the counts that differ from the submitted ones (GET /v1/job/:id/scale)."""
    changed = {name: count for name, count in job.groups.items() if asked.get(name, count) != count}
    if not changed:
        return {}
    groups = nomad.get(f"/v1/job/{in_path(job.id)}/scale", **(nomad.stale if stale else {}))["TaskGroups"]
    events = {
        name: [
            event
            for event in groups[name].get("Events") or ()
            if event.get("Count") == count and not event.get("Error")
        ]
        for name, count in changed.items()
    }
    return {name: Scaled.parse(name, max(found, key=itemgetter("Time"))) for name, found in events.items() if found}
