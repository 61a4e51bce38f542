"""What the leader knows of servers that have no leader. Their own errors read as if the whole cluster had none."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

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
    """Return the `leaders_view` of the servers that have responded with an error and have no leader; else nothing."""
    for agent in AGENTS:
        refusing = [host for host, error in errors.items() if _is_servers_error(error, agent)]
        if not refusing:
            continue
        servers: Sequence[Host] = getattr(cluster, f"{agent}_servers")
        # Those with an error are not asked for the leader's view: a silent one would cost each look a time-out.
        others = [server for server in servers if server not in errors]
        with suppress(AgentApiError, HostError):
            leader = next((host for host in others if leader_named_by(host, agent) == host.rpc_address(agent)), None)
            if leader is None:
                continue
            if alone := [host for host in refusing if host in servers and not leader_named_by(host, agent)]:
                addresses = {host.rpc_address(agent): HostRef.of(host) for host in alone}
                return leaders_view(agent, HostRef.of(leader), leader.api(agent).peers(), addresses)
    return ""


def leader_named_by(server: Host, agent: AgentName) -> str:
    """Return the Raft address of a server's leader; empty if it has none. Raises AgentApiError if it is silent."""
    try:
        return server.api(agent).leader()
    except AgentApiError as error:
        if error.status in (None, FORBIDDEN):
            raise
        return ""  # a Consul server forwards the question to the leader, and answers with an error without one


def _is_servers_error(error: AgentApiError | HostError, agent: AgentName) -> bool:
    return isinstance(error, AgentApiError) and error.agent == agent and error.status not in (None, FORBIDDEN)
