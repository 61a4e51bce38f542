"""System and sysbatch jobs: which allocations count, and which clients are left out for what reason.

Nomad reports nothing about a client that a system job does not fit, so a broken client looks like an excluded one.
Its scheduler is therefore asked about such clients, with plans that change nothing (POST /v1/job/:id/plan).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from nomad_testkit.checks.allocations import Allocation
from nomad_testkit.checks.evaluations import BY_CLASS, Evaluation, PlacementFailure
from nomad_testkit.checks.placement import BY_DRIVERS, BY_NETWORK, reasons_of
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.demands import (
    Client,
    Needs,
    constraint_text,
    constraints_of,
    driver_fault,
    probe_job,
    unavailable,
)

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.nomad import NomadClient

Json = dict[str, Any]

_IMPLICIT = ("${attr.consul.", "${attr.vault.", "${attr.plugins.cni.", "${attr.nomad.service_discovery}")
"""Nomad adds constraints on these for a job's services, secrets and networks: they are needs, not the user's choice."""
_LIVE = ("pending", "running")
_PLANNED = 10
"""For how many clients of a group the scheduler is asked for its reason."""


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


def counted(allocations: Iterable[Allocation], clients: Sequence[Client]) -> tuple[Allocation, ...]:
    """Drop the failures that no longer matter: those that were replaced, and those on a client that is out of use.

    Nomad still wants a failed allocation of a system job to run after it has placed another on the same client.
    """
    in_use = {client["ID"] for client in clients if not unavailable(client)}
    slots: dict[tuple[str, str], list[Allocation]] = {}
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
    allocations: Sequence[Allocation],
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
        probe = probe_job(job, group, [], "none") | {"Type": "batch", "Constraints": [_on(some), *own]}
        filters = _metric(nomad, probe).get("ConstraintFiltered") or {}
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
        metric = _metric(nomad, probe)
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


def _metric(nomad: NomadClient, probe: Json) -> Mapping[str, Any]:
    """Return why the one group of a job would not be placed; empty if it would."""
    return next(iter((nomad.plan(probe).get("FailedTGAllocs") or {}).values()), {})
