"""The health check between the steps of an operation."""

from contextlib import suppress
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks import AutopilotHealthy, Check, Leader, NodesReady, RaftPeers
from nomad_testkit.checks.healing import leader_of
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, gone_ids
from nomad_testkit.errors import AgentApiError, CheckFailed, WaitTimeout
from nomad_testkit.operations.equipment import equipped
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

WITHIN = 300.0
"""Seconds for each step of an operation."""
_FAILOVER_SECONDS = 330.0
"""After an election Nomad waits five minutes for a client's heartbeat (`failover_heartbeat_ttl`)."""


def await_leader(cluster: Cluster, agent: AgentName) -> Host:
    """Return the leader once all servers agree on one. Raises AgentApiError."""
    return once_started(lambda: leader_of(cluster, agent))


def require_healthy(cluster: Cluster, *more: Check[Any], within: float = WITHIN) -> None:
    """Wait until the cluster is healthy: every server a peer and no others, a leader, all nodes ready.

    `more` are checks that have to hold at the same time. The time that Nomad takes to notice a terminated client does
    not count against `within`. Raises CheckFailed and WaitTimeout.
    """
    for agent in cluster.agents:
        if not servers_of(cluster, agent):
            raise CheckFailed(f"{cluster.run_id} has no running {agent.title()} server")
    wait_until("the new hosts", lambda: equipped(cluster), deadline=Deadline.after(within), where=cluster.run_id)
    with suppress(WaitTimeout):  # NodesReady then reports the node
        wait_until("Nomad to notice the lost clients", lambda: _noticed(cluster), within=_FAILOVER_SECONDS, interval=1)
    cluster.require(*server_checks(cluster), *client_checks(cluster), *more, within=within)


def _noticed(cluster: Cluster) -> Ok[None] | Pending:
    """Pass unless Nomad lists the client of a terminated host as ready."""
    gone = gone_ids(cluster)
    if not gone or not cluster.has("nomad"):
        return Ok(None)
    try:
        nodes = HostIndex.of(cluster).current(cluster.nomad.nodes(stale=True))
    except AgentApiError:  # the checks say why the servers do not answer
        return Ok(None)
    if ready := sorted(one for one in gone & nodes.keys() if nodes[one]["Status"] == "ready"):
        return Pending(f"it still lists {', '.join(ready)} as ready")
    return Ok(None)


def server_checks(cluster: Cluster) -> tuple[Check[Any], ...]:
    """Return the checks that all servers, and no others, are healthy peers with a leader."""
    peers = (RaftPeers(len(servers_of(cluster, agent)), (agent,)) for agent in cluster.agents)
    return (*peers, Leader(), AutopilotHealthy())


def client_checks(cluster: Cluster) -> tuple[Check[Any], ...]:
    """Return the check that all Nomad clients are ready; none for a cluster without Nomad."""
    return (NodesReady(),) if cluster.has("nomad") else ()
