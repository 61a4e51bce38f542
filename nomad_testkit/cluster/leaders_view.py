"""What the leader knows of servers that have no leader. Their own errors read as if the whole cluster had none."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

lazy import requests

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.cluster.answers import FORBIDDEN, HostRef
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, HostError


def leaders_view(agent: AgentName, leader: HostRef, peers: Collection[str], servers: Mapping[str, HostRef]) -> str:
    """Say whether some servers, given by their Raft addresses, are among the leader's peers.

    >>> a, b = HostRef("i-1", "10.0.0.1", "10.0.0.1"), HostRef("i-2", "10.0.0.2", "10.0.0.2")
    >>> leaders_view("nomad", a, ["10.0.0.1:4647", "10.0.0.3:4647"], {"10.0.0.2:4647": b})
    'the nomad leader i-1 (10.0.0.1) has 2 peers, and i-2 (10.0.0.2) is not among them'
    """
    begin = f"the {agent} leader {leader} has {len(peers)} peers"
    if outside := [str(server) for address, server in servers.items() if address not in peers]:
        return f"{begin}, and {', '.join(outside)} {'is' if len(outside) == 1 else 'are'} not among them"
    return f"{begin}, but is not heard by {', '.join(map(str, servers.values()))}"


def ask_leader(cluster: Any, errors: Mapping[Host, AgentApiError | HostError]) -> str:
    """Return the `leaders_view` of the servers whose errors it explains; empty if there are none."""
    for agent in AGENTS:
        suspects = {host: error for host, error in errors.items() if _may_have_no_leader(error, agent)}
        if not suspects:
            continue
        servers: Sequence[Host] = getattr(cluster, f"{agent}_servers", ())
        # A silent server is not asked again: that would cost each look another time-out.
        others = [server for server in servers if server not in errors]
        with suppress(AgentApiError, HostError):
            leader = next((host for host in others if leader_named_by(host, agent) == host.rpc_address(agent)), None)
            if leader is None:
                continue
            peers = leader.api(agent).peers()
            alone = [host for host in servers if host in suspects and _is_alone(host, agent, suspects[host], peers)]
            if alone:
                addresses = {host.rpc_address(agent): HostRef.of(host) for host in alone}
                return leaders_view(agent, HostRef.of(leader), peers, addresses)
    return ""


def leader_named_by(server: Host, agent: AgentName) -> str:
    """Return the Raft address of a server's leader; empty if it has none. Raises AgentApiError if it is silent."""
    try:
        return server.api(agent).leader()
    except AgentApiError as error:
        if error.status in (None, FORBIDDEN):
            raise
        return ""  # a Consul server forwards the question to the leader, and answers with an error without one


def _may_have_no_leader(error: AgentApiError | HostError, agent: AgentName) -> bool:
    if not isinstance(error, AgentApiError) or error.agent != agent:
        return False
    # Consul holds a request while it waits for a leader, which can outlast the time-out.
    return error.status not in (None, FORBIDDEN) or isinstance(error.__cause__, requests.ReadTimeout)


def _is_alone(server: Host, agent: AgentName, error: AgentApiError | HostError, peers: Collection[str]) -> bool:
    if getattr(error, "status", None) is None:
        return server.rpc_address(agent) not in peers
    return not leader_named_by(server, agent)
