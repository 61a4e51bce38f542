"""Drain a client for a while."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.cluster.steps import draining
from nomad_testkit.errors import UsageError, did_you_mean
from nomad_testkit.faults.arguments import number
from nomad_testkit.faults.changes import keep_ineligible, make_eligible
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.slips import with_block
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

DRAIN_SECONDS = 120.0
_NANOSECONDS = 1_000_000_000


@changes_hosts
@with_block
def drained(cluster: Cluster, client: Host, *, deadline: float = DRAIN_SECONDS) -> Iterator[None]:
    """Move a client's allocations away (POST /v1/node/:id/drain), and leave it as eligible as it was before.

    After `deadline` seconds Nomad stops what still runs. An ineligible client keeps its system jobs, since Nomad would
    not place them again. Raises UsageError for a host that is not a Nomad client of the cluster or is draining already,
    and for a cluster that nobody may disturb; WaitTimeout, and FaultError if the drain could not be ended.

    >>> with drained(cluster, cluster.clients[0]):  # doctest: +SKIP
    ...     cluster.require(AllocationsRunning(job))
    """
    if client not in cluster.nomad_clients:
        known = ", ".join(map(str, cluster.nomad_clients)) or "none"
        near = did_you_mean(client, [host.instance_id for host in cluster.nomad_clients])
        raise UsageError(f"{client} is to be drained; expected one of the cluster's Nomad clients: {known}{near}")
    cluster.require_faults_allowed()
    deadline = number("deadline", deadline, least=0, unit="s")
    node = once_started(lambda: node_ids_of(cluster, [client])[0])
    before = cluster.nomad.node(node)
    if before.get("DrainStrategy"):
        raise UsageError(f"expected a client that is not draining, found {client}; wait until that drain ends")
    ineligible = before.get("SchedulingEligibility") == "ineligible"
    with Repairs() as repairs:
        if ineligible:
            repairs.plan(f"end the drain of {client}", keep_ineligible, cluster, [client], node=node)
        else:
            repairs.plan(f"make the node of {client} eligible", make_eligible, cluster, [client], node=node)
        drain_nodes(cluster, {client: node}, deadline=deadline, keep_system_jobs=ineligible)
        yield


def drain_nodes(
    cluster: Cluster, nodes: Mapping[Host, str], *, deadline: float, keep_system_jobs: bool = False
) -> None:
    """Drain clients, given with their node ids, at the same time; they stay ineligible. Raises WaitTimeout."""
    if not nodes:
        return
    spec = {"Deadline": int(deadline * _NANOSECONDS), "IgnoreSystemJobs": keep_system_jobs}
    staying, ends = ("system", "sysbatch") if keep_system_jobs else (), Deadline.after(deadline + 60)
    with draining(cluster, *nodes):
        for node in nodes.values():
            once_started(partial(_start_drain, cluster, node, spec))
        for client, node in nodes.items():
            probe = partial(_drain_state, cluster, node, staying=staying)
            wait_until("the drain to end", probe, deadline=ends, where=str(client))


def _start_drain(cluster: Cluster, node: str, spec: Mapping[str, Any]) -> None:
    cluster.nomad.put(f"/v1/node/{node}/drain", {"DrainSpec": spec, "MarkEligible": False})


def running_on(cluster: Cluster, node: str) -> list[Mapping[str, Any]]:
    """List the allocations that run on a node, each with its job (GET /v1/node/:id/allocations)."""
    allocations = once_started(lambda: cluster.nomad.get(f"/v1/node/{node}/allocations"))
    return [alloc for alloc in allocations if alloc["ClientStatus"] == "running"]


def node_id(client: Host) -> str:
    """Return the node id of a client, as its agent reports it (GET /v1/agent/self)."""
    return str(client.nomad.agent()["stats"]["client"]["node_id"])


def node_ids_of(cluster: Cluster, clients: Sequence[Host]) -> list[str]:
    """Return the node ids of clients, as the servers list them, or else their agents. Raises AgentApiError."""
    nodes = HostIndex.of(cluster).current(cluster.nomad.nodes())
    return [str(nodes[host.instance_id]["ID"]) if host.instance_id in nodes else node_id(host) for host in clients]


def _drain_state(cluster: Cluster, node: str, *, staying: tuple[str, ...]) -> Ok[None] | Pending:
    facts = once_started(lambda: cluster.nomad.node(node))
    running = [alloc for alloc in running_on(cluster, node) if alloc["Job"]["Type"] not in staying]
    if facts.get("DrainStrategy") or running:
        return Pending(f"draining, {len(running)} allocations run")
    return Ok(None)
