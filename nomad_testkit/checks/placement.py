"""Why the scheduler could not place a job: Nomad's own reasons, with hints for common causes."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from nomad_testkit.agents.clients.references import meant_attributes
from nomad_testkit.checks.capacity import first_few, shortage
from nomad_testkit.checks.evaluations import BY_CLASS, Evaluation, PlacementFailure
from nomad_testkit.jobs.demands import Client, Needs, driver_fault, unavailable
from nomad_testkit.words import counted

BY_DRIVERS = "missing drivers"
BY_NETWORK = "missing network"
BY_VOLUMES = "missing compatible host volumes"
"""The filters of Nomad's scheduler (scheduler/feasible.go) that name no constraint of the job."""
_BRIDGE = (
    "it needs the kernel module bridge, which Nomad looks for in /sys/module and /lib/modules when it starts, "
    "and the CNI plug-ins in the clients' cni_path (/opt/cni/bin)"
)


def why_unplaced(
    failure: PlacementFailure, needs: Needs, clients: Sequence[Client], *, has_fitted: bool = False
) -> str:
    """Describe the reasons of a failure, given its group's needs and the ready clients."""
    coalesced = failure.metric.get("CoalescedFailures")
    more = f" (and {coalesced} more allocations)" if coalesced else ""
    return f"group {failure.group!r}{more}: {'; '.join(reasons_of(failure, needs, clients, has_fitted=has_fitted))}"


def reasons_of(
    failure: PlacementFailure, needs: Needs, clients: Sequence[Client], *, has_fitted: bool = False
) -> list[str]:
    """List the reasons of a failure, and the clients that might have fitted if they were in use."""
    metric = failure.metric
    filters, exhausted = (metric.get(key) or {} for key in ("ConstraintFiltered", "DimensionExhausted"))
    in_scope = needs.in_scope(clients)
    there = [client for client in in_scope if not unavailable(client)]
    reasons = [text for name, count in sorted(filters.items()) for text in _filtered(name, count, needs, there)]
    reasons += [
        f"dimension {name!r} exhausted on {_nodes(count)}{shortage(name, metric, there, has_fitted=has_fitted)}"
        for name, count in sorted(exhausted.items())
    ]
    reasons += [f"quota exhausted: {name}" for name in metric.get("QuotaExhausted") or ()]
    if failure.found_no_node:
        reasons += nowhere(needs, clients)
    if not reasons:
        reasons.append(
            f"{_nodes(metric['NodesEvaluated'])} evaluated, {metric['NodesFiltered']} filtered, "
            f"{metric['NodesExhausted']} exhausted"
        )
    if there and len(there) < len(in_scope):
        reasons.append(_out_of_use(in_scope))
    return list(dict.fromkeys(reasons))


def _out_of_use(clients: Sequence[Client]) -> str:
    return first_few([f"{client['Name']} is {state}" for client in clients if (state := unavailable(client))])


def _filtered(name: str, count: int, needs: Needs, clients: Sequence[Client]) -> list[str]:
    """Describe what a filter rejected: for drivers, networks, volumes and classes Nomad names only the kind."""
    if name == BY_CLASS and needs.unmet:
        return [f"no ready client meets {need}{meant_attributes(need)}" for need in needs.unmet]
    if name == BY_CLASS:
        every = [*needs.constraints, *(f"driver {driver!r}" for driver in needs.drivers)]
        return [f"no ready client meets all of: {', '.join(every)}"] if every else [f"{_nodes(count)} do not fit"]
    if name == BY_DRIVERS and needs.drivers:
        faults = [
            f"the driver {driver!r} of {client['Name']} is not healthy ({fault})"
            for client in clients
            for driver in needs.drivers
            if (fault := driver_fault(client, driver))
        ]
        return list(needs.missing_drivers(clients)) or [first_few(faults) or f"a driver was missing on {_nodes(count)}"]
    if name == BY_NETWORK and needs.networks:
        return [_no_network(mode, count) for mode in needs.networks]
    if name == BY_VOLUMES and needs.volumes:
        return [f"host volumes {', '.join(map(repr, needs.volumes))} are not on {_nodes(count)}"]
    return [f"constraint {name!r} filtered {_nodes(count)}{meant_attributes(name)}"]


def _no_network(mode: str, count: int) -> str:
    text = f"network mode {mode!r} is not on {_nodes(count)}"
    if mode == "bridge":
        return f"{text}: {_BRIDGE}"
    if mode.startswith("cni/"):
        return f"{text}: it needs a CNI configuration of that name in the clients' cni_config_dir (/opt/cni/config)"
    return text


def nowhere(needs: Needs, clients: Sequence[Client]) -> list[str]:
    """Say why no node was considered: no ready client, or none in the datacenters, in the node pool, or eligible."""
    wanted = ", ".join(needs.datacenters)
    there = needs.in_datacenters(clients)
    if not there:
        known = ", ".join(sorted({client["Datacenter"] for client in clients}))
        return [
            f"no nodes in datacenters [{wanted}]; "
            + (f"the ready clients are in [{known}]" if clients else "no client is ready")
        ]
    pools = sorted({client.get("NodePool") or "default" for client in there})
    if needs.pool not in ("all", *pools):
        return [f"no nodes in node pool {needs.pool!r}; the ready clients are in [{', '.join(pools)}]"]
    if all(map(unavailable, there := needs.in_scope(clients))):
        return [f"{_nodes(len(there))} ready, but none eligible for scheduling: {_out_of_use(there)}"]
    return []


def _nodes(count: int) -> str:
    return counted(count, "node")


def why_not_placed(
    evaluations: Sequence[Evaluation],
    needs: Mapping[str, Needs],
    clients: Sequence[Client],
    settled: Collection[str] = (),
    candidates: Mapping[str, Sequence[Client]] | None = None,
    crowded_out: Collection[str] = (),
) -> str | None:
    """Say why a job's allocations cannot be placed now; None if there is no reason.

    `needs` are those of each group, `clients` the ready ones. A failure counts while the evaluation that it left behind
    is blocked: after that the scheduler has found a node, or tries again. Groups of a system job that run somewhere are
    `settled`: that a constraint keeps them from other nodes is no failure. `candidates` has, for such a group, the
    clients that it should also run on. Groups that were `crowded_out` have fitted before.
    """
    reasons = [
        f"evaluation {evaluation.id[:8]} failed: {evaluation.description or 'Nomad gives no reason'}"
        for evaluation in evaluations
        if evaluation.status == "failed"
    ]
    reasons += [
        why_unplaced(
            failure,
            needs.get(failure.group, Needs(failure.group)),
            (candidates or {}).get(failure.group) or clients,
            has_fitted=failure.group in crowded_out,
        )
        for failure in open_failures(evaluations)
        if failure.exhausted or failure.group not in settled
    ]
    return "; ".join(dict.fromkeys(reasons)) or None


def lacks_room(evaluations: Sequence[Evaluation]) -> bool:
    """Whether Nomad would place what it could not if another client came, like the others but with room."""
    return any(failure.lacks_room for failure in open_failures(evaluations))


def open_failures(evaluations: Sequence[Evaluation]) -> Iterator[PlacementFailure]:
    """Yield the failures that still count."""
    status = {evaluation.id: evaluation.status for evaluation in evaluations}
    for evaluation in evaluations:
        waits = not evaluation.blocked_by or status.get(evaluation.blocked_by) == "blocked"
        if evaluation.status in ("complete", "blocked") and waits:
            yield from evaluation.failures
