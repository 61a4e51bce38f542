"""A cluster's state at one moment: hosts, leaders, the agents' versions and the allocations.

Whatever shows a cluster reads it here: `status`, `describe`, the report, and the progress of a deployment.
Nothing of it is stored: what a kept cluster is found by is in `runs.record`.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AGENTS, AgentName, serf_status
from nomad_testkit.cluster.matching import HostIndex, Row
from nomad_testkit.errors import AgentApiError
from nomad_testkit.wait import Deadline
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.examples.roles import Roles

BOUND_SECONDS = 5.0
"""For all questions together; later answers are ignored."""
UNKNOWN, ABSENT = "unknown", "not there"
_WELL = ("leader", "alive", "ready", "ineligible", "draining", UNKNOWN)
"""States of an agent that is not down: a client is drained on purpose."""


@dataclass(frozen=True, slots=True)
class AllocationState:
    """One allocation, as Nomad's leader knows it."""

    id: str
    name: str
    node: str
    status: str
    """``pending``, ``running``, ``complete``, ``failed``, ``lost`` or ``unknown``."""


@dataclass(frozen=True, slots=True)
class HostState:
    """One host and its agents; unknown facts are empty."""

    instance_id: str
    group: str
    zone: str
    private_ip: str
    address: str
    roles: tuple[str, ...]
    """Any of ``Consul server``, ``Nomad server`` and ``Nomad client``."""
    leads: tuple[str, ...]
    """``Consul``, ``Nomad`` or both, if it is the Raft leader."""
    consul: str
    """Its state in Consul's gossip: ``alive``, ``leaving``, ``left`` or ``failed``."""
    nomad: str
    """The state of its node, such as ``ready``, ``draining`` or ``down``, or of its server in Nomad's gossip."""
    agents: tuple[str, ...] = ()
    """The state of each agent that it should run, such as ``nomad client draining`` or ``consul server leader``."""

    @property
    def down(self) -> tuple[str, ...]:
        """Those of `agents` that are down."""
        return tuple(line for line in self.agents if not line.endswith(_WELL))


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The leaders' answers; `problems` lists the questions that were not answered."""

    at: float
    """Seconds since the epoch."""
    hosts: tuple[HostState, ...]
    allocations: tuple[AllocationState, ...]
    versions: Mapping[str, tuple[str, ...]]
    """By agent, ``consul`` and ``nomad``; more than one while a cluster is upgraded."""
    problems: tuple[str, ...] = ()

    def leader(self, agent: AgentName) -> str | None:
        """Return the instance id of an agent's leader; None during an election, or if no server answers."""
        return next((host.instance_id for host in self.hosts if agent.capitalize() in host.leads), None)


_MEMBERS, _SERVERS, _NODES = "Consul's members", "Nomad's servers", "Nomad's nodes"
_ALLOCATIONS = "Nomad's allocations"
_THREADS = 256
_QUESTIONS: Mapping[AgentName, Mapping[str, Callable[[Any], Any]]] = {
    "consul": {
        "Consul's leader": lambda consul: consul.leader(),
        _MEMBERS: lambda consul: consul.members(),
    },
    "nomad": {
        "Nomad's leader": lambda nomad: nomad.leader(),
        _SERVERS: lambda nomad: nomad.members(),
        _NODES: lambda nomad: nomad.nodes(),
        _ALLOCATIONS: lambda nomad: nomad.get("/v1/allocations"),
    },
}
_ROLES = {"consul_servers": "Consul server", "nomad_servers": "Nomad server", "nomad_clients": "Nomad client"}


def state_of(
    cluster: Cluster, *, within: float = BOUND_SECONDS, units: bool = False, allocations: bool = True
) -> ClusterState:
    """Ask the leaders for a cluster's state, in parallel and for at most `within` seconds. Never raises.

    The servers notice a stopped agent only after some seconds. With `units`, each host is asked too: its systemd, or
    without SSH the servers on it. A large cluster has many megabytes of `allocations`.
    """
    questions: dict[str, Callable[[], Any]] = {
        what: partial(_ask, cluster, agent, question)
        for agent in cluster.agents
        for what, question in _QUESTIONS[agent].items()
        if allocations or what != _ALLOCATIONS
    }
    if units:
        servers: Mapping[AgentName, Sequence[Host]] = {"consul": cluster.consul_servers, "nomad": cluster.nomad_servers}
        for host in (*servers["consul"], *servers["nomad"]):
            questions[f"agents on {host}"] = partial(_silent_servers, servers, host)
        for host in (host for host in cluster.own_hosts if host.has_ssh):
            questions[f"agents on {host}"] = partial(_stopped_units, host, within)
    return _state(cluster, *ask_within(within, questions))


def ask_within(seconds: float, questions: Mapping[str, Callable[[], Any]]) -> tuple[dict[str, Any], list[str]]:
    """Ask questions in parallel. Return the answers that came in time, and why the others are missing."""
    # Without `with`, which would wait for late answers.
    pool = ThreadPoolExecutor(_THREADS, thread_name_prefix="nomad-testkit-state")
    asked = {what: pool.submit(question) for what, question in questions.items()}
    done, _ = wait(asked.values(), timeout=seconds)
    pool.shutdown(wait=False, cancel_futures=True)
    answers: dict[str, Any] = {}
    problems: list[str] = []
    for what, future in asked.items():
        if future not in done:
            problems.append(f"{what}: no answer within {seconds:g} s")
        elif error := future.exception():
            problems.append(f"{what}: {error}")
        else:
            answers[what] = future.result()
    return answers, problems


def _state(cluster: Cluster, answers: Mapping[str, Any], problems: Sequence[str]) -> ClusterState:
    members, servers, nodes = (answers.get(what) or () for what in (_MEMBERS, _SERVERS, _NODES))
    allocations = sorted(answers.get(_ALLOCATIONS) or (), key=lambda alloc: alloc.get("CreateTime", 0))
    nomad = [*(_build(server) for server in servers), *(str(node.get("Version", "")) for node in nodes)]
    hosts = HostIndex(cluster.hosts)
    listed = [hosts.current(rows) for rows in (members, servers, nodes)]
    return ClusterState(
        at=time.time(),
        hosts=tuple(_host_state(cluster, host, answers, listed) for host in cluster.hosts),
        allocations=tuple(
            AllocationState(str(alloc["ID"]), str(alloc["Name"]), str(alloc["NodeName"]), str(alloc["ClientStatus"]))
            for alloc in allocations
        ),
        versions={"consul": _versions(_build(agent).partition(":")[0] for agent in members), "nomad": _versions(nomad)},
        problems=tuple(problems),
    )


def _host_state(
    cluster: Cluster, host: Host, answers: Mapping[str, Any], listed: Sequence[Mapping[str, Row]]
) -> HostState:
    roles = roles_of(cluster.roles, host.instance.group)
    leads = tuple(
        agent.capitalize()
        for agent in cluster.agents
        if f"{agent.capitalize()} server" in roles
        and answers.get(f"{agent.capitalize()}'s leader") == host.rpc_address(agent)
    )
    stopped = answers.get(f"agents on {host}") or {}
    consul, server, client = (_status(rows.get(host.instance_id, {})) for rows in listed)

    def line(role: str, question: str, status: str) -> str:
        agent = role.partition(" ")[0]
        if agent in leads and role.endswith("server"):
            status = "leader"
        seen = status or (ABSENT if question in answers else UNKNOWN)
        return f"{role.lower()} {stopped.get(agent.lower()) or seen}"

    with_consul = []
    if "consul" in cluster.agents:
        with_consul.append("Consul server" if "Consul server" in roles else "Consul client")
    return HostState(
        instance_id=host.instance_id,
        group=host.instance.group,
        zone=host.instance.availability_zone,
        private_ip=host.private_ip,
        address=host.address,
        roles=roles,
        leads=leads,
        consul=consul,
        nomad=client or server,
        agents=(
            *(line(role, _MEMBERS, consul) for role in with_consul),
            *(line(role, _SERVERS, server) for role in roles if role == "Nomad server"),
            *(line(role, _NODES, client) for role in roles if role == "Nomad client"),
        ),
    )


def _ask(cluster: Cluster, agent: AgentName, question: Callable[[Any], Any]) -> Any:
    """Ask the leader or, since it may have just been stopped, the other servers in turn."""
    try:
        return question(cluster.consul if agent == "consul" else cluster.nomad)
    except AgentApiError:
        for host in cluster.consul_servers if agent == "consul" else cluster.nomad_servers:
            with suppress(AgentApiError):
                return question(host.api(agent))
        raise


def roles_of(roles: Roles, group: str) -> tuple[str, ...]:
    """Return the roles of a group's hosts, such as ``Nomad client``."""
    return tuple(name for role, name in _ROLES.items() if group in getattr(roles, role))


def found_on(host: Host, agents: Iterable[Mapping[str, Any]]) -> Mapping[str, Any]:
    """Return what a server knows of the agent on a host, from its list of members or nodes; empty if nothing.

    For more than a few hosts, use one `HostIndex`.
    """
    return HostIndex([host]).current(agents).get(host.instance_id, {})


def _status(agent: Mapping[str, Any]) -> str:
    """Return the state of a member or a node in a word; empty for none."""
    if not agent:
        return ""
    if agent.get("Drain"):
        return "draining"
    if agent["Status"] == "ready" and agent.get("SchedulingEligibility") == "ineligible":
        return "ineligible"
    return serf_status(agent)


def _stopped_units(host: Host, within: float) -> dict[str, str]:
    """Map the agents that systemd does not run to their state."""
    host.connect(Deadline.after(within))
    words = {"inactive": "stopped", "active": ""}
    states = zip(AGENTS, host.unit_states(*AGENTS), strict=True)
    return {agent: words.get(state.active, state.active) for agent, state in states}


def _silent_servers(servers: Mapping[AgentName, Sequence[Host]], host: Host) -> dict[str, str]:
    """Map the agents whose server on a host does not answer to these words."""
    silent: dict[str, str] = {}
    for agent in (agent for agent, hosts in servers.items() if host in hosts):
        try:
            host.api(agent).peers()
        except AgentApiError as error:
            if error.status is None:
                silent[agent] = "does not answer"
    return silent


def joined_consul(server: Host) -> Iterator[str]:
    """Yield the addresses of the members that a Consul server sees alive. Raise AgentApiError if it does not answer."""
    for member in server.consul.members():
        if serf_status(member) == "alive":
            yield str(member["Addr"])


def ready_in_nomad(server: Host) -> Iterator[str]:
    """Yield the addresses of Nomad's Raft peers and ready nodes. Raise AgentApiError if the server does not answer."""
    if not server.nomad.leader():
        return
    for peer in server.nomad.peers():
        yield peer.rpartition(":")[0].strip("[]")
    for node in server.nomad.nodes(stale=True):
        if node["Status"] == "ready":
            yield str(node["Address"])


def _build(member: Mapping[str, Any]) -> str:
    """Return the version in a Serf member's tags; Consul's has the commit after a colon."""
    return str(member.get("Tags", {}).get("build", ""))


def _versions(found: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted({version for version in found if version}))
