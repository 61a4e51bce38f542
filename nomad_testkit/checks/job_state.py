"""A job's current version as one Nomad server knows it: what runs, what is complete, and what may still come.

Nomad reports nothing about a client that a system job does not fit, so a broken client looks like an excluded one.
Its scheduler is therefore asked about such clients, with plans that change nothing (POST /v1/job/:id/plan).
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from operator import itemgetter
from typing import Any, Literal

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.checks.allocations import ParsedAllocation, will_replace
from nomad_testkit.checks.capacity import explaining_clients
from nomad_testkit.checks.evaluations import BY_CLASS, Evaluation, PlacementFailure
from nomad_testkit.checks.placement import BY_DRIVERS, BY_NETWORK, BY_VOLUMES, open_failures, reasons_of
from nomad_testkit.checks.units import STEADY_SECONDS
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.demands import (
    Client,
    Needs,
    constraint_text,
    constraints_of,
    driver_fault,
    job_to_plan,
    planned_failure,
    unavailable,
    unmet,
)
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.jobs.endings import EndedBy, Ending
from nomad_testkit.jobs.job import Job
lazy from nomad_testkit.agents.clients.nomad import NomadClient

Goal = Literal["running", "complete"]
Json = dict[str, Any]

_IMPLICIT = ("${attr.consul.", "${attr.vault.", "${attr.plugins.cni.", "${attr.nomad.service_discovery}")
"""Nomad adds constraints on these for a job's services, secrets and networks: they are needs, not the user's choice."""
_LIVE = ("pending", "running")
_PLANNED = 10
"""For how many clients of a group the scheduler is asked for its reason."""


@dataclass(frozen=True, slots=True)
class JobState:
    """A job's current version as one Nomad server knows it, with its evaluations, deployments and allocations."""

    status: str
    allocations: tuple[ParsedAllocation, ...] = ()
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
    scaled: tuple[str, ...] = ()
    """For each group whose count somebody has changed since the job was submitted: to what, when and why."""
    left_out: tuple[LeftOut, ...] = ()
    """The clients that a system job is not on, although its constraints select them."""
    in_flux: bool = False
    """Whether the scheduler worked on a system job while the server was queried."""
    volumes: tuple[str, ...] = ()
    """The states of the host volumes that it waits for."""
    remedy: str = ""
    """What would let it be placed on this kind of cluster."""
    is_stopped: bool = False
    counts: Mapping[str, int] = field(default_factory=dict)
    """The count of each group in the current version, whoever has submitted that."""

    @property
    def decisive(self) -> Sequence[Evaluation]:
        """The evaluations whose failures may still apply."""
        return last_word(self.evaluations) if self.everywhere else self.evaluations

    @property
    def running(self) -> tuple[ParsedAllocation, ...]:
        """The allocations that run, of any version."""
        return tuple(alloc for alloc in self.allocations if alloc.running)

    def reached(self, goal: Goal, alloc: ParsedAllocation) -> bool:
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
    on_listed: Callable[[Sequence[Json]], None] = lambda allocations: None,
) -> JobState:
    """Ask one server for a job, its evaluations, deployments and allocations. Raises AgentApiError.

    `asked` has the groups' counts as they were submitted. `host_group` returns the group of a client's host.
    `on_listed` gets the allocations as Nomad lists them.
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
    on_listed(listed := nomad.job_allocations(job_id, stale=stale))
    allocations = tuple(
        ParsedAllocation.parse(
            row, groups.get(row["TaskGroup"]) if row.get("JobVersion") == version else None, finite=finite
        )
        for row in listed
        # A job that was purged before left allocations under the same id.
        if row["CreateIndex"] >= facts["CreateIndex"]
    )
    allocations = _with_endings(nomad, allocations, clients)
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
        is_stopped=bool(facts["Stop"]),
        counts=job.groups,
        volumes=_awaited_volumes(nomad, facts, last_word(current) if job.everywhere else current),
    )


def _with_endings(
    nomad: NomadClient, allocations: Sequence[ParsedAllocation], clients: Sequence[Client]
) -> tuple[ParsedAllocation, ...]:
    """Add what Nomad records elsewhere: the job that has preempted an allocation, and the drain of its client."""
    drained = {client["ID"] for client in clients if client.get("LastDrain") and unavailable(client)}

    @cache
    def job_of(allocation_id: str) -> str:
        with suppress(AgentApiError):  # it may be purged, or in a namespace that the token may not read
            job = nomad.get(f"/v1/allocation/{allocation_id}", **nomad.stale)["Job"]
            return f"the job {job['ID']} of priority {job['Priority']}"
        return ""

    def completed(ending: Ending, node_id: str) -> Ending:
        if ending.preemptor_id:
            return replace(ending, preemptor=job_of(ending.preemptor_id))
        if ending.by in (EndedBy.MIGRATION, EndedBy.TAINTED_CLIENT) and node_id in drained:
            return Ending(EndedBy.DRAIN)
        return ending

    return tuple(
        replace(alloc, ending=completed(alloc.ending, alloc.node_id)) if alloc.ending else alloc
        for alloc in allocations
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


def _scaled(nomad: NomadClient, job: Job, asked: Mapping[str, int], *, stale: bool) -> tuple[str, ...]:
    """Find who changed the counts that differ from the submitted ones (GET /v1/job/:id/scale)."""
    changed = {name: count for name, count in job.groups.items() if asked.get(name, count) != count}
    if not changed:
        return ()
    groups = nomad.get(f"/v1/job/{in_path(job.id)}/scale", **(nomad.stale if stale else {}))["TaskGroups"]
    events = {
        name: [
            event
            for event in groups[name].get("Events") or ()
            if event.get("Count") == count and not event.get("Error")
        ]
        for name, count in changed.items()
    }
    return tuple(_describe_scaling(name, max(found, key=itemgetter("Time"))) for name, found in events.items() if found)


def _describe_scaling(group: str, event: Mapping[str, Any]) -> str:
    at = datetime.fromtimestamp(int(event["Time"]) / 1e9, UTC)
    why = f": {event['Message']}" if event.get("Message") else ""
    return f"group {group!r} was scaled to {event['Count']} at {at:%H:%M:%S} UTC{why}"


@dataclass(frozen=True, slots=True)
class LeftOut:
    """A ready client that a group's constraints select, and on which the group has no allocation."""

    group: str
    node_id: str
    node: str
    why: str
    is_fault: bool
    """False for a client that is meant to differ, such as one that is drained or lacks the group's volume."""

    def __str__(self) -> str:
        return f"group {self.group!r} is not on {self.node}: {self.why}"


def counted(allocations: Iterable[ParsedAllocation], clients: Sequence[Client]) -> tuple[ParsedAllocation, ...]:
    """Drop the failures that no longer matter: those that were replaced, and those on a client that is out of use.

    Nomad still wants a failed allocation of a system job to run after it has placed another on the same client.
    """
    in_use = {client["ID"] for client in clients if not unavailable(client)}
    slots: dict[tuple[str, str], list[ParsedAllocation]] = {}
    for alloc in sorted(allocations, key=lambda alloc: alloc.created):
        slots.setdefault((alloc.group, alloc.node_id), []).append(alloc)
    counting = []
    for *earlier, newest in slots.values():
        counting += [alloc for alloc in earlier if alloc.status in _LIVE]
        failed = [alloc for alloc in earlier if alloc.status == "failed" and alloc.version == newest.version]
        event = failed[-1].event if failed and newest.status == "pending" else newest.event
        if newest.status in _LIVE or newest.complete or newest.node_id in in_use:
            counting.append(replace(newest, replaced_at=tuple(alloc.changed_at for alloc in failed), event=event))
    return tuple(counting)


def last_word(evaluations: Sequence[Evaluation]) -> list[Evaluation]:
    """Return the evaluation that ended last, if any: each one considers every client, so it supersedes the others."""
    ended = [evaluation for evaluation in evaluations if evaluation.status in ("complete", "failed")]
    return sorted(ended, key=lambda evaluation: evaluation.modified)[-1:]


def left_out(
    nomad: NomadClient,
    job: Json,
    allocations: Sequence[ParsedAllocation],
    clients: Sequence[Client],
    host_group: Callable[[Client], str],
) -> Iterator[LeftOut]:
    """Explain each client that a job is not on; `host_group` returns the group of a client's host.

    A missing driver, network or Consul is a fault if the job runs on another client of the same host group, node pool
    and node class. An unhealthy driver always is.
    """

    def kind(client: Client) -> tuple[str, ...]:
        return host_group(client), client["NodePool"], client["NodeClass"]

    for group in job["TaskGroups"]:
        needs = Needs.parse(job, group)
        placed = {alloc.node_id for alloc in allocations if alloc.group == needs.group and alloc.desired == "run"}
        absent = [client for client in needs.in_scope(clients) if client["ID"] not in placed]
        if job["Type"] == "sysbatch":  # Nomad does not run it on clients that join later
            absent = [client for client in absent if client["CreateIndex"] < job["JobModifyIndex"]]
        if not absent or not group["Count"]:
            continue
        kinds = {kind(client) for client in clients if client["ID"] in placed}
        planned = 0
        for client in _selected(nomad, job, group, absent):
            has_peer = kind(client) in kinds
            if state := unavailable(client):
                why, is_fault = f"it is {state}", False
            elif drivers := [name for name in needs.drivers if driver_fault(client, name)]:
                why = ", ".join(
                    f"its driver {name!r} is not healthy ({driver_fault(client, name)})" for name in drivers
                )
                is_fault = has_peer or any(client["Drivers"].get(name, {}).get("Detected") for name in drivers)
            elif (planned := planned + 1) <= _PLANNED:
                why, is_fault = _planned(nomad, job, group, client, has_peer=has_peer)
            else:
                why, is_fault = "the scheduler was not asked why", False
            yield LeftOut(needs.group, client["ID"], client["Name"], why, is_fault)


def _on(clients: Sequence[Client]) -> Json:
    ids = ",".join(client["ID"] for client in clients)
    return {"LTarget": "${node.unique.id}", "Operand": "set_contains_any", "RTarget": ids}


def _selected(nomad: NomadClient, job: Json, group: Json, clients: Sequence[Client]) -> list[Client]:
    """List the clients that meet the user's constraints; none if the scheduler does not tell."""
    own = [one for one in constraints_of(job, group) if not str(one.get("LTarget")).startswith(_IMPLICIT)]
    own = [one for one in own if one.get("Operand") != "distinct_hosts"]
    if not own:
        return list(clients)
    if any(one.get("Operand") == "distinct_property" for one in own):
        return []

    def meeting(some: Sequence[Client]) -> list[Client]:
        # The scheduler applies a job's constraints before it looks for the driver, which no client has.
        probe = job_to_plan(job, group, [], "none") | {"Type": "batch", "Constraints": [_on(some), *own]}
        filters = planned_failure(nomad, probe).get("ConstraintFiltered") or {}
        count = filters.get(BY_DRIVERS, 0) + filters.get(BY_CLASS, 0)
        if not count or count >= len(some):
            return list(some) if count else []
        return [*meeting(some[: len(some) // 2]), *meeting(some[len(some) // 2 :])]

    try:
        eligible = [client for client in clients if not unavailable(client)]
        return meeting(eligible) if eligible else []
    except AgentApiError:
        return []


def _planned(nomad: NomadClient, job: Json, group: Json, client: Client, *, has_peer: bool) -> tuple[str, bool]:
    """Return the scheduler's reason for leaving a client out, and whether that is a fault."""
    name, pin = f"{job['ID']}-probe", _on([client])
    alone = group | {"Count": 1, "Update": None, "Scaling": None}
    probe = job | {"ID": name, "Name": name, "Type": "batch", "Update": None, "TaskGroups": [alone]}
    probe |= {"Constraints": [pin, *(job.get("Constraints") or ())], "ParameterizedJob": None, "Dispatched": False}
    try:
        metric = planned_failure(nomad, probe)
    except AgentApiError as error:
        return f"the scheduler does not tell why ({error.message.strip()})", False
    if not metric:
        return "it fits, but Nomad has placed nothing there", True
    filters = dict(metric.get("ConstraintFiltered") or {})
    filters.pop(constraint_text(pin), None)
    failure = PlacementFailure(group["Name"], {**metric, "ConstraintFiltered": filters})
    lacks = any(key == BY_NETWORK or key.startswith(_IMPLICIT) for key in filters)
    why = "; ".join(reasons_of(failure, Needs.parse(job, group), [client]))
    return why, failure.exhausted or (lacks and has_peer)
