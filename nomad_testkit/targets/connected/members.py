"""The hosts of a cluster, as its agents know them: Nomad's servers and nodes, and Consul's members."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from nomad_testkit.agents.agent import RPC_PORTS, AgentName, node_name, serf_status
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.targets.network import Instance

Row = Mapping[str, Any]
Role = Literal["consul_servers", "nomad_servers", "nomad_clients"]

GROUPS: Mapping[frozenset[Role], str] = {
    frozenset({"consul_servers", "nomad_servers"}): "servers",
    frozenset({"nomad_clients"}): "clients",
    frozenset({"nomad_servers"}): "nomad-servers",
    frozenset({"consul_servers"}): "consul-servers",
    frozenset({"nomad_servers", "nomad_clients"}): "nomad-agents",
    frozenset({"consul_servers", "nomad_clients"}): "clients-with-consul-server",
    frozenset({"consul_servers", "nomad_servers", "nomad_clients"}): "agents",
    frozenset(): "consul-clients",
}
"""The group of a host, by the roles that it has. A host of `nomad agent -dev` is server and client."""
ROLES: Mapping[str, list[str]] = {
    role: [group for roles, group in GROUPS.items() if role in roles]
    for role in ("consul_servers", "nomad_servers", "nomad_clients")
}
"""The groups that have each role, as a run's record stores them."""


@dataclass
class Member:
    """One host, with what its agents advertise."""

    name: str
    """As Nomad names it, or Consul where Nomad does not run; if several have that name, part of its node id follows."""
    address: str
    datacenter: str = ""
    roles: set[Role] = field(default_factory=set)
    states: dict[str, str] = field(default_factory=dict)
    """By agent, ``Nomad server``, ``Nomad client`` or ``Consul``: ``running``, or its state in the agent's words."""
    versions: dict[str, str] = field(default_factory=dict)
    rpc: dict[AgentName, str] = field(default_factory=dict)
    """By agent, what Raft calls this server."""
    node_id: str = ""
    """The id of its Nomad client."""
    nomad_name: str = ""
    consul_name: str = ""
    consul_datacenter: str = ""

    @property
    def group(self) -> str:
        """Its group, which its roles decide."""
        return GROUPS[frozenset(self.roles)]

    @property
    def instance(self) -> Instance:
        """Return it as an instance: it runs if any agent on it does."""
        state = "running" if "running" in self.states.values() else next(iter(self.states.values()), "gone")
        return Instance(self.name, self.group, state, self.address, "", self.datacenter, "")

    def kind(self, agent: AgentName) -> str:
        """Return what an agent is here, such as ``nomad server``."""
        return f"{agent} {'server' if agent in self.rpc else 'client'}"

    def runs(self, agent: AgentName) -> bool:
        """Return whether an agent runs here, according to the others."""
        return any(state == "running" and what.lower().startswith(agent) for what, state in self.states.items())


def members(
    servers: Iterable[Mapping[str, Any]], nodes: Iterable[Mapping[str, Any]], consul: Iterable[Mapping[str, Any]]
) -> dict[str, Member]:
    """Combine the answers of Nomad's and Consul's APIs into hosts, by name.

    `servers` are Nomad's of one region (GET /v1/agent/members), `nodes` its clients (GET /v1/nodes), `consul` the
    members of Consul (GET /v1/agent/members). Members that left are no longer of the cluster.
    """
    hosts: dict[str, Member] = {}
    for server in servers:
        if (state := serf_status(server)) != "left":
            tags, name = server["Tags"], node_name(server)
            member = hosts.setdefault(name, Member(name, str(server["Addr"]), str(tags.get("dc", ""))))
            member.nomad_name = name
            member.roles.add("nomad_servers")
            member.states["Nomad server"] = _running(state)
            member.versions["nomad"] = str(tags.get("build", ""))
            member.rpc["nomad"] = with_port(
                tags.get("rpc_addr") or server["Addr"], tags.get("port", RPC_PORTS["nomad"])
            )
    for name, node in _host_names(nodes, hosts):
        member = hosts.setdefault(name, Member(name, str(node["Address"])))
        member.datacenter, member.node_id = str(node["Datacenter"]), str(node["ID"])
        member.nomad_name = str(node["Name"])
        member.roles.add("nomad_clients")
        member.states["Nomad client"] = _running(str(node["Status"]))
        member.versions["nomad"] = str(node["Version"])
    _add_consul(hosts, [agent for agent in consul if serf_status(agent) != "left"])
    return hosts


def _host_names(nodes: Iterable[Row], servers: Mapping[str, Member]) -> Iterator[tuple[str, Row]]:
    """Yield the current node of each client with the name of its host. Nomad allows several clients of one name."""
    by_name: dict[str, list[Row]] = {}
    for node in sorted(nodes, key=lambda node: -int(node.get("ModifyIndex") or 0)):
        by_name.setdefault(str(node["Name"]), []).append(node)
    for name, alike in by_name.items():
        current = [node for node in alike if node["Status"] != "down"] or alike[:1]
        # A host whose agent got a new id has a node that is down, too.
        addresses = {node["Address"] for node in current}
        lost = [node for node in alike if node["Address"] not in addresses]
        on_server = [node for node in current if name in servers and node["Address"] == servers[name].address]
        plain = current if len(current) == 1 else on_server[:1]
        for node in (*current, *lost):
            yield name if plain and node is plain[0] else f"{name}-{node['ID'][:8]}", node


def _consul_hosts(found: Mapping[str, Member], consul: Sequence[Row]) -> dict[str, Member]:
    """Map the names of Consul's members to the hosts of Nomad that they run on.

    The address decides before the name, since the hosts of other teams may share the Consul.
    """
    hosts_at: dict[str, list[Member]] = {}
    for member in found.values():
        hosts_at.setdefault(member.address, []).append(member)
    # A host that is lost may have had the address of one that runs.
    at = {address: [one for one in hosts if one.runs("nomad")] or hosts for address, hosts in hosts_at.items()}
    matched: dict[str, Member] = {}
    taken: set[str] = set()
    alive_first = sorted(consul, key=lambda agent: serf_status(agent) != "alive")
    for by_name, by_address in ((True, True), (False, True), (True, False)):
        for agent in (agent for agent in alive_first if agent["Name"] not in matched):
            there = at.get(agent["Addr"], ())
            host = found.get(agent["Name"]) if by_name else there[0] if len(there) == 1 else None
            if host and host.name not in taken and (not by_address or host.address == agent["Addr"]):
                matched[agent["Name"]] = host
                taken.add(host.name)
    return matched


def _add_consul(found: dict[str, Member], consul: Sequence[Row]) -> None:
    """Add each member of Consul to its host, or as a host without Nomad."""
    matched = _consul_hosts(found, consul)
    for agent in consul:
        name, address, tags = str(agent["Name"]), str(agent["Addr"]), agent["Tags"]
        own_name = f"{name}-{str(tags.get('id', address))[:8]}" if name in found else name
        member = matched.get(name) or found.setdefault(own_name, Member(own_name, address))
        member.datacenter = member.datacenter or str(tags.get("dc", ""))
        member.consul_name, member.consul_datacenter = name, str(tags.get("dc", ""))
        member.states["Consul"] = _running(serf_status(agent))
        member.versions["consul"] = str(tags.get("build", "")).partition(":")[0]
        if tags.get("role") == "consul":
            member.roles.add("consul_servers")
            member.rpc["consul"] = with_port(address, tags.get("port", RPC_PORTS["consul"]))


def hidden_servers(consul: Sequence[Row], peers: Iterable[str]) -> list[dict[str, Any]]:
    """Return members for the Raft peers of Consul that a token may not see; they are named by their addresses.

    >>> hidden_servers([], ["[fd00::1]:8300"])
    [{'Name': 'fd00::1', 'Addr': 'fd00::1', 'Status': 'alive', 'Tags': {'role': 'consul', 'port': '8300'}}]
    """
    seen = {agent["Addr"] for agent in consul if agent["Tags"].get("role") == "consul"}
    servers = ((address.strip("[]"), port) for address, _, port in (peer.rpartition(":") for peer in peers))
    return [
        {"Name": address, "Addr": address, "Status": "alive", "Tags": {"role": "consul", "port": port}}
        for address, port in servers
        if address not in seen
    ]


def _running(state: str) -> str:
    """Return ``running`` for what an agent says of a member that answers, and its own word for any other.

    >>> [_running(state) for state in ("alive", "ready", "initializing", "failed", "down")]
    ['running', 'running', 'running', 'failed', 'down']
    """
    return "running" if state in ("alive", "ready", "initializing", "leaving") else state


def sizes(found: Iterable[Member], *, servers: int | None = None, clients: int | None = None) -> dict[str, int]:
    """Return how many hosts each group should have: as many as there are, or those of the given numbers.

    A client that is down does not count, since Nomad lists for a day what an auto scaling group has replaced. A server
    that failed does: its peers wait for it. Hosts with nothing but a Consul client may come and go.
    """
    there = [member for member in found if member.instance.state == "running" or "nomad_servers" in member.roles]
    counts = Counter(member.group for member in there if member.roles)
    alike = "servers" if any("consul" in member.rpc for member in there) else "nomad-servers"
    for role, other, wanted, usual in (
        ("nomad_servers", "nomad_clients", servers, alike),
        ("nomad_clients", "nomad_servers", clients, "clients"),
    ):
        if wanted is not None:
            more = wanted - sum(counts[group] for group in ROLES[role])
            # Those that are missing have this role alone, and are like most of the others.
            groups = [group for group in ROLES[role] if more < 0 or group not in ROLES[other]]
            group = max(groups, key=lambda group: (counts[group], group == usual))
            counts[group] += more
            if group in ROLES["consul_servers"]:  # a host whose Nomad is down was counted as a server of Consul alone
                counts["consul-servers"] -= min(max(more, 0), counts["consul-servers"])
    return {group: count for group, count in counts.items() if count > 0}
