"""Tell the cluster's log which agents a fault cuts off, so that checks do not believe the reports of them."""

import time
from collections.abc import Iterable, Sequence
from functools import partial

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.changes.outages import Outage
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.responses import responds
from nomad_testkit.faults.repairs import Repairs

_CONSUL_GOSSIP_PORT = 8301


def note_down(
    cluster: Cluster, hosts: Sequence[Host], repairs: Repairs, agents: tuple[AgentName, ...] = AGENTS
) -> None:
    """Note agents that do not run until the fault is undone."""
    _note(cluster, Outage(_ids(hosts), repairs.is_done, agents))


def note_restart(
    cluster: Cluster, hosts: Sequence[Host], repairs: Repairs, agents: tuple[AgentName, ...] = AGENTS
) -> None:
    """Note agents that come back by themselves, maybe while the fault lasts."""

    def is_back(host: Host) -> bool:
        if repairs.is_done():
            return True
        if not responds(cluster, host, agents):
            return False
        cluster.changes.note_action_on([host])  # only now does it report what has become of its tasks
        return True

    for host in hosts:
        _note(cluster, Outage(_ids([host]), partial(is_back, host), agents))


def note_loss(cluster: Cluster, hosts: Sequence[Host], *, after: float = 0.0) -> None:
    """Note hosts that are gone for good `after` some seconds. The servers may list them beyond the fault's end."""
    _note(cluster, Outage(_ids(hosts), lambda: False, begins_at=time.monotonic() + after))


def note_partition(cluster: Cluster, side: Sequence[Host], other: Sequence[Host], repairs: Repairs) -> None:
    """Note a partition, which cuts off the hosts that no longer reach a server with a quorum."""
    _note(cluster, Outage(_ids(side), repairs.is_done, apart_from=_ids(other)))


def note_blocked_port(cluster: Cluster, hosts: Sequence[Host], port: int, repairs: Repairs) -> None:
    """Note a blocked port, which cuts agents off if it is that of a server's RPC, or of Consul's gossip."""
    for agent in cluster.agents:
        servers = [host for host in hosts if host in servers_of(cluster, agent)]
        closed = [host for host in servers if host.rpc_address(agent).endswith(f":{port}")]
        if (agent, port) == ("consul", _CONSUL_GOSSIP_PORT):
            _note(cluster, Outage(_ids(hosts), repairs.is_done, (agent,)))
        elif closed:
            _note(cluster, Outage(_ids(closed), repairs.is_done, (agent,), _ids(cluster.hosts)))


def _note(cluster: Cluster, outage: Outage) -> None:
    cluster.changes.note_action()  # a service on any host may depend on these
    cluster.changes.note_outage(outage)


def _ids(hosts: Iterable[Host]) -> frozenset[str]:
    return frozenset(host.instance_id for host in hosts)
