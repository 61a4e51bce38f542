"""Why the scheduler could not place a job: Nomad's own reasons, with hints for common causes."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from nomad_testkit.checks.capacity import shortage
from nomad_testkit.checks.evaluations import BY_CLASS, Evaluation, PlacementFailure
from nomad_testkit.checks.needs import Client, Needs
from nomad_testkit.nodes.references import meant_attributes

BY_DRIVERS = "missing drivers"
BY_NETWORK = "missing network"
BY_VOLUMES = "missing compatible host volumes"
"""The filters of Nomad's scheduler (scheduler/feasible.go) that name no constraint of the job."""


def why_unplaced(failure: PlacementFailure, needs: Needs, clients: Sequence[Client]) -> str:
    """Describe the reasons of a failure, given its group's needs and the ready clients."""
    metric = failure.metric
    filters, exhausted = (metric.get(key) or {} for key in ("ConstraintFiltered", "DimensionExhausted"))
    reasons = [text for name, count in sorted(filters.items()) for text in _filtered(name, count, needs, clients)]
    there = [
        client
        for client in _in_datacenters(needs, clients)
        if client.get("SchedulingEligibility", "eligible") == "eligible"
        and needs.pool in ("all", client.get("NodePool") or "default")
    ]
    reasons += [
        f"dimension {name!r} exhausted on {_nodes(count)}{shortage(name, metric, there)}"
        for name, count in sorted(exhausted.items())
    ]
    reasons += [f"quota exhausted: {name}" for name in metric.get("QuotaExhausted") or ()]
    if not any((metric.get("NodesAvailable") or {}).values()):
        reasons += _nowhere(needs, clients)
    if not reasons:
        reasons.append(
            f"{_nodes(metric['NodesEvaluated'])} evaluated, {metric['NodesFiltered']} filtered, "
            f"{metric['NodesExhausted']} exhausted"
        )
    coalesced = metric.get("CoalescedFailures")
    more = f" (and {coalesced} more allocations)" if coalesced else ""
    return f"group {failure.group!r}{more}: {'; '.join(dict.fromkeys(reasons))}"


def _filtered(name: str, count: int, needs: Needs, clients: Sequence[Client]) -> list[str]:
    """Describe what a filter rejected: for drivers, networks, volumes and classes Nomad names only the kind."""
    if name == BY_CLASS and needs.unmet:
        return [f"no ready client meets {need}{meant_attributes(need)}" for need in needs.unmet]
    if name == BY_CLASS:
        every = [*needs.constraints, *(f"driver {driver!r}" for driver in needs.drivers)]
        return [f"no ready client meets all of: {', '.join(every)}"] if every else [f"{_nodes(count)} do not fit"]
    if name == BY_DRIVERS and needs.drivers:
        return list(needs.missing_drivers(clients)) or [
            f"no ready client has all of its drivers: {', '.join(needs.drivers)}"
        ]
    if name == BY_NETWORK and needs.networks:
        return [_no_network(mode, count) for mode in needs.networks]
    if name == BY_VOLUMES and needs.volumes:
        return [f"host volumes {', '.join(map(repr, needs.volumes))} are not on {_nodes(count)}"]
    return [f"constraint {name!r} filtered {_nodes(count)}{meant_attributes(name)}"]


def _no_network(mode: str, count: int) -> str:
    text = f"network mode {mode!r} is not on {_nodes(count)}"
    if mode == "bridge":
        return f"{text}: it needs the CNI plug-ins in the clients' cni_path (/opt/cni/bin)"
    if mode.startswith("cni/"):
        return f"{text}: it needs a CNI configuration of that name in the clients' cni_config_dir (/opt/cni/config)"
    return text


def _in_datacenters(needs: Needs, clients: Sequence[Client]) -> list[Client]:
    return [client for client in clients if any(fnmatchcase(client["Datacenter"], glob) for glob in needs.datacenters)]


def _nowhere(needs: Needs, clients: Sequence[Client]) -> list[str]:
    """Say why no node was considered: no ready client, or none in the datacenters, in the node pool, or eligible."""
    wanted = ", ".join(needs.datacenters)
    there = _in_datacenters(needs, clients)
    if not there:
        known = ", ".join(sorted({client["Datacenter"] for client in clients}))
        return [
            f"no nodes in datacenters [{wanted}]; "
            + (f"the ready clients are in [{known}]" if clients else "no client is ready")
        ]
    pools = sorted({client.get("NodePool") or "default" for client in there})
    if needs.pool not in ("all", *pools):
        return [f"no nodes in node pool {needs.pool!r}; the ready clients are in [{', '.join(pools)}]"]
    if not any(client.get("SchedulingEligibility", "eligible") == "eligible" for client in there):
        return [f"{_nodes(len(there))} ready, but none eligible for scheduling"]
    return []


def _nodes(count: int) -> str:
    return f"{count} node" if count == 1 else f"{count} nodes"


def why_not_placed(
    evaluations: Sequence[Evaluation],
    needs: Mapping[str, Needs],
    clients: Sequence[Client],
    settled: Collection[str] = (),
) -> str | None:
    """Say why a job's allocations cannot be placed now; None if there is no reason.

    `needs` are those of each group, `clients` the ready ones. A failure counts while the evaluation that it left behind
    is blocked: after that the scheduler has found a node, or tries again. Groups of a system job that run somewhere are
    `settled`: that a constraint keeps them from other nodes is no failure.
    """
    reasons = [
        f"evaluation {evaluation.id[:8]} failed: {evaluation.description or 'Nomad gives no reason'}"
        for evaluation in evaluations
        if evaluation.status == "failed"
    ]
    reasons += [
        why_unplaced(failure, needs.get(failure.group, Needs(failure.group)), clients)
        for failure in _failures(evaluations)
        if failure.exhausted or failure.group not in settled
    ]
    return "; ".join(dict.fromkeys(reasons)) or None


def lacks_room(evaluations: Sequence[Evaluation]) -> bool:
    """Whether Nomad would place what it could not if another client came, like the others but with room."""
    return any(failure.lacks_room for failure in _failures(evaluations))


def _failures(evaluations: Sequence[Evaluation]) -> Iterator[PlacementFailure]:
    """Yield the failures that still count."""
    status = {evaluation.id: evaluation.status for evaluation in evaluations}
    for evaluation in evaluations:
        waits = not evaluation.blocked_by or status.get(evaluation.blocked_by) == "blocked"
        if evaluation.status in ("complete", "blocked") and waits:
            yield from evaluation.failures
