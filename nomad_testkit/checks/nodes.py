"""The client nodes, as every Nomad server lists them."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.per_agent import is_sized
from nomad_testkit.cluster.check import (
    UNNAMED,
    Answer,
    Check,
    ClusterView,
    HostRef,
    Verdict,
    ask_every,
    host_refs,
    is_shared,
    merged,
)
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.errors import AgentApiError, Cause, NeedsAccess
from nomad_testkit.wait import Broken, Ok, Pending
from nomad_testkit.words import limited

CLIENTS = "a cluster with Nomad clients"
_NAMED = 10
"""How many nodes of one kind a verdict names."""
_NO_CLIENT = "enable `client` only on the clients, or add the servers' group to roles.nomad_clients in example.toml"


def _is_ready(node: Mapping[str, Any]) -> bool:
    """Return whether the scheduler may place allocations on an entry of GET /v1/nodes."""
    return (node["Status"], node["SchedulingEligibility"], node["Drain"]) == ("ready", "eligible", False)


def _ready(count: int) -> str:
    return "1 node is ready" if count == 1 else f"{count} nodes are ready"


def _state(node: Mapping[str, Any]) -> str:
    """Say why a node is not ready for allocations.

    >>> _state({"Status": "ready", "SchedulingEligibility": "ineligible", "Drain": True})
    'ineligible, draining'
    """
    if node["Status"] != "ready":
        return str(node["Status"])
    reasons = [node["SchedulingEligibility"]] if node["SchedulingEligibility"] != "eligible" else []
    return ", ".join([*reasons, *(["draining"] if node["Drain"] else [])])


@dataclass(frozen=True, slots=True)
class NodesView:
    """The client nodes as every Nomad server lists them (GET /v1/nodes)."""

    clients: tuple[HostRef, ...]
    answers: tuple[Answer[list[dict[str, Any]]], ...]
    size: int | None = None
    """How many clients the example or the user asked for; None if nobody gave a number."""
    shared: bool = False
    """Whether others operate the cluster, and may make a client ineligible on purpose."""
    servers_with_client: tuple[HostRef, ...] = ()
    """The servers that run a client although their role has none."""


@dataclass(frozen=True)
class NodesReady(Check[NodesView]):
    """Every Nomad server knows exactly the cluster's `count` clients: ready, eligible, of one version.

    `count` is by default the number in the example, or that of `connect --clients`. If nobody gave one, at least one
    client must be eligible. A connected cluster may have more clients that are ineligible or draining.

    Nodes that are down do not count, since Nomad keeps lost nodes for a day (`node_gc_threshold`); they are listed if
    the check fails. A server that also runs a client is Broken, unless its group has both roles.

    >>> require(cluster, NodesReady(3))  # doctest: +SKIP
    """

    count: int | None = field(default=None, metadata=UNNAMED)

    required_agents = ("nomad",)

    @property
    def wanted(self) -> str:
        count = "the" if self.count is None else self.count
        return f"{count} Nomad clients ready, eligible and of one version, asked on every server"

    def _reported_agents(self, cluster: ClusterView) -> Iterable[tuple[Host, AgentName]]:
        return [(host, "nomad") for host in cluster.nomad_clients]

    def observe(self, cluster: ClusterView) -> NodesView:
        """Ask every server for its own list of nodes (GET /v1/nodes?stale)."""
        answers = ask_every(cluster.nomad_servers, lambda host: _nodes(host.nomad.nodes(stale=True)))
        clients, sizes = host_refs(cluster.nomad_clients), getattr(cluster, "wanted_agents", None)
        size = None if not is_sized(cluster, "nomad_clients") else sizes.nomad_clients if sizes else len(clients)
        if self.count is size is None and not clients and not any(answer.value for answer in answers):
            raise NeedsAccess("Nomad's nodes", CLIENTS)
        return NodesView(clients, answers, size, is_shared(cluster), _servers_with_client(cluster))

    def judge(self, observed: NodesView) -> Verdict:
        """Compare the nodes with the clients in every answer."""
        if servers := observed.servers_with_client:
            said = ", ".join(limited([f"the server {host} also runs a Nomad client" for host in servers], _NAMED))
            causes = tuple(Cause("server-runs-client", "nomad", host.instance_id, _NO_CLIENT) for host in servers)
            return Broken(f"{said}, so jobs are placed beside Raft; {_NO_CLIENT}", causes)
        hosts = HostIndex(observed.clients)
        if wrong := merged(observed.answers, lambda nodes: self._faults(observed, hosts, nodes)):
            return Pending("; ".join(wrong))
        nodes = [node for answer in observed.answers[:1] for node in answer.value if node["Status"] == "ready"]
        return Ok(", ".join([_ready(sum(map(_is_ready, nodes))), *_not_ready(nodes)]))

    def _faults(self, view: NodesView, hosts: HostIndex, nodes: list[dict[str, Any]]) -> list[str]:
        count = view.size if self.count is None else self.count
        found = [(node, hosts.find(Listed.of(node))) for node in nodes]
        ready = [node for node in nodes if _is_ready(node)]
        well = [(node, host) for node, host in found if _is_ready(node) or (view.shared and node["Status"] == "ready")]
        # A client that has lost its data folder registers anew, and its old node stays ready for some seconds.
        on_host = Counter(host for _, host in well)
        # Without a number, a client may join at any time.
        strange = [Listed.of(node) for node, host in well if host is None and count is not None]
        versions = sorted({node["Version"] for node in ready})
        enough = bool(ready) if count is None else len(ready) == count
        if enough and all(on_host[host] == 1 for host in view.clients) and not strange and len(versions) <= 1:
            return []
        known = {host for _, host in found}
        issues = [f"expected {count or 'none'}"] if self.count is None and count not in (None, len(ready)) else []
        issues += limited([f"{host} is missing" for host in view.clients if host not in known], _NAMED)
        issues += _not_ready(nodes)
        issues += limited(sorted(f"{node} is not of this cluster" for node in strange), _NAMED)
        issues += limited([f"{host} is listed twice" for host in view.clients if on_host[host] > 1], _NAMED)
        issues += [f"several versions: {', '.join(versions)}"] if len(versions) > 1 else []
        return [", ".join([_ready(len(ready)), *issues])]


def _servers_with_client(cluster: ClusterView) -> tuple[HostRef, ...]:
    """List the servers that run a client although their role has none.

    Each is asked itself: a client that starts before the first election registers up to 30 s later.
    """
    clients = set(cluster.nomad_clients)
    servers = [server for server in cluster.nomad_servers if server not in clients]
    if not servers or is_shared(cluster):  # the roles of a connected cluster are what its agents are
        return ()
    return tuple(answer.host for answer in ask_every(servers, _runs_client) if answer.value)


def _runs_client(server: Host) -> bool:
    try:
        return "client" in (server.nomad.agent().get("stats") or {})
    except AgentApiError:  # its node still fails the check, as one that is not among the clients
        return False


def _not_ready(nodes: list[dict[str, Any]]) -> list[str]:
    return limited([f"{node['Name']} is {_state(node)}" for node in nodes if not _is_ready(node)], _NAMED)


def _nodes(listed: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Drop the drivers, which are most of a node's size."""
    return [{key: value for key, value in node.items() if key != "Drivers"} for node in listed]
