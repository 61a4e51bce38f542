"""Evidence that is newer than a fault or an operation: the agents' own responses.

Nomad's servers list a dead client as ready until it misses a heartbeat, and for five minutes after an election
(`failover_heartbeat_ttl`). Its allocations count as running meanwhile.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.cluster.agent_failure import AgentFailure
from nomad_testkit.cluster.answers import FORBIDDEN, Answer, ask_every
from nomad_testkit.cluster.check import Check, Verdict, is_shared, seen_in
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, Row
from nomad_testkit.errors import AgentApiError, Cause, HostError, NeedsAccess
from nomad_testkit.wait import Broken, Ok, Pending, causes_in

_START_SECONDS = 20.0
_CLOSED_SESSION = "session open: session shutdown"
"""The answer of a server that still forwards over the connection of a client's earlier process, which it can do for
minutes after the client has connected to another server (also seen in https://github.com/hashicorp/nomad/issues/8224).
"""


def agents_on(cluster: Any, host: Host) -> list[AgentName]:
    """List the agents that a host should run."""
    has_nomad = host in cluster.nomad_servers or host in cluster.nomad_clients
    return [agent for agent in cluster.agents if agent == "consul" or has_nomad]


def nodes_of(cluster: Any) -> Mapping[str, Row]:
    """Return Nomad's client nodes by instance id. Raises AgentApiError."""
    return HostIndex.of(cluster).current(cluster.nomad.nodes()) if cluster.nomad_clients else {}


def response_of(cluster: Any, nodes: Mapping[str, Row], host: Host) -> Ok[None] | Pending | Broken:
    """Ask a host's agents for what only one that runs and reaches its servers can answer; Broken if a unit failed."""
    for agent in agents_on(cluster, host):
        if why := _silence(cluster, nodes, host, agent):
            return _explained(host, agent, why)
    return Ok(None)


def responds(cluster: Any, host: Host, agents: Collection[AgentName]) -> bool:
    """Return whether those of some agents that a host should run do run, and reach their servers."""
    try:
        nodes = nodes_of(cluster) if "nomad" in agents else {}
    except AgentApiError:
        return False
    return not any(_silence(cluster, nodes, host, agent) for agent in agents_on(cluster, host) if agent in agents)


def _silence(cluster: Any, nodes: Mapping[str, Row], host: Host, agent: AgentName) -> str:
    try:
        if agent == "nomad" and host in cluster.nomad_clients:
            if host.instance_id not in nodes:
                return "the servers do not list its Nomad node"
            # A server forwards this over the client's own connection.
            cluster.nomad.get("/v1/client/stats", node_id=nodes[host.instance_id]["ID"])
        elif not host.api(agent).leader():
            return f"{agent} knows no leader"
    except NeedsAccess:  # only the servers can tell of a connected cluster's host without SSH
        return ""
    except (AgentApiError, HostError) as error:
        if isinstance(error, AgentApiError) and _is_not_forwarded(cluster, error) and _answers(host, agent):
            return ""
        return f"{agent} does not respond ({error})"
    return ""


def _is_not_forwarded(cluster: Any, error: AgentApiError) -> bool:
    """Return whether a server has not asked the client at all, for a reason that is not the client's."""
    return _CLOSED_SESSION in error.message or (error.status == FORBIDDEN and is_shared(cluster))


def _answers(host: Host, agent: AgentName) -> bool:
    """Ask an agent itself for the leader, which a client has to get from a server."""
    with suppress(AgentApiError, HostError):
        return bool(host.api(agent).leader())
    return False


def _explained(host: Host, agent: AgentName, why: str) -> Pending | Broken:
    """Put the state of an agent's unit and its own error in the place of a symptom, if it does not run."""
    cause = Cause("agent-silent", agent, host.name)
    with suppress(HostError):
        state = host.unit_state(agent)
        why = why if state.active == "active" else str(state)
        # Reading the log takes time from a host that is only starting.
        if state.result != "success" or state.restarts or (state.active_seconds or 0) > _START_SECONDS:
            failure = AgentFailure.read(host, agent, state)
            why = ": ".join([why, *failure.errors[:1]])
            cause = cause if state.active == "active" and not state.restarts else failure.cause
        if state.failed:
            return Broken(why, cause)
    return Pending(why, cause)


@dataclass(frozen=True)
class AgentsRespond(Check[tuple[Answer[Ok[None] | Pending | Broken], ...]]):
    """The agents on all hosts that a fault or an operation has touched respond; `require` asks this first.

    If a Nomad server was touched, so must the clients that the servers list as ready.
    """

    survives_lost_hosts = True

    wanted = "a response from each agent that a fault or an operation has touched"

    def observe(self, cluster: Any) -> tuple[Answer[Ok[None] | Pending | Broken], ...]:
        """Ask the agents. Once all have responded, they are not asked again."""
        pending = cluster.changes.pending()
        touched = [host for host in cluster.hosts if host.instance_id in pending]
        answers: tuple[Answer[Ok[None] | Pending | Broken], ...] = ()
        if touched:
            try:
                nodes = nodes_of(cluster)
            except AgentApiError:  # the agents tell why better than a server without a leader
                nodes = {}
            asked = dict.fromkeys([*touched, *_doubted(cluster, touched, nodes)])
            answers = ask_every(list(asked), partial(response_of, cluster, nodes))
        if all(isinstance(answer.value, Ok) for answer in answers):
            cluster.changes.settle(pending)
        return answers

    def judge(self, observed: tuple[Answer[Ok[None] | Pending | Broken], ...]) -> Verdict:
        for kind in (Broken, Pending):
            if wrong := {one.host: one.value for one in observed if isinstance(one.value, kind)}:
                said = "; ".join(f"{host}: {seen_in(verdict)}" for host, verdict in wrong.items())
                return kind(said, causes_in(wrong.values()))
        return Ok("the agents have responded")

    def _look(self, cluster: Any) -> Verdict:
        return self.judge(self.observe(cluster))  # no host to ask is a pass here


def _doubted(cluster: Any, touched: Sequence[Host], nodes: Mapping[str, Row]) -> list[Host]:
    """List the clients that may have lost their servers without anyone noticing."""
    if not any(host in cluster.nomad_servers for host in touched):
        return []
    ready = {name for name, node in nodes.items() if node["Status"] == "ready"} - cluster.changes.reported
    return [host for host in cluster.nomad_clients if host.instance_id in ready]
