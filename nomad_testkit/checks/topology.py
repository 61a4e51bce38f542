"""Which agents run on which hosts: Consul's servers and clients, and separate servers for Consul and Nomad."""

from collections.abc import Iterable
from dataclasses import dataclass

from nomad_testkit.agents.agent import AGENTS, AgentName, serf_status
from nomad_testkit.checks.per_agent import relied_on
from nomad_testkit.checks.raft import RaftView, observe_raft, out_of_date
from nomad_testkit.cluster.check import Answer, Check, ClusterView, HostRef, Verdict, ask_every, host_refs, merged
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.wait import Broken, Ok, Pending

_REPLACED = ": its servers were all replaced, and it looks for others when it starts; restart consul and nomad there"
_KINDS = {"consul": "server", "node": "client"}


@dataclass(frozen=True, slots=True)
class ConsulAgentsView:
    """The role of the Consul member on each host, as every server sees it: ``consul`` (a server) or ``node``."""

    hosts: tuple[HostRef, ...]
    servers: tuple[HostRef, ...]
    answers: tuple[Answer[dict[str, str]], ...]
    left_behind: tuple[HostRef, ...] = ()
    """The hosts that are older than every server of now, if the servers of before are terminated."""


def _left_behind(cluster: ClusterView) -> tuple[HostRef, ...]:
    servers = [host.instance for host in cluster.consul_servers]
    replaced = {instance.group for instance in getattr(cluster, "stopped", ()) if instance.state == "terminated"}
    if not servers or any(server.group not in replaced for server in servers):
        return ()
    first = min(server.launched for server in servers)
    return host_refs(host for host in cluster.hosts if host.instance.launched < first)


def _roles(host: Host, hosts: HostIndex) -> dict[str, str]:
    # A member that leaves still runs; NoFailedMembers names it.
    running = (member for member in host.consul.members() if serf_status(member) in ("alive", "leaving"))
    return {instance_id: member["Tags"].get("role", "") for instance_id, member in hosts.current(running).items()}


@dataclass(frozen=True)
class ConsulAgents(Check[ConsulAgentsView]):
    """One Consul cluster has a server on each Consul server host and a client on every other host.

    Nomad agents register services with the Consul agent on their own host, so each host needs one. The Consul servers
    are asked, since the security groups close the HTTP API of Consul clients. An agent of the wrong kind is Broken at
    once: it reads its configuration only when it starts.

    >>> require(cluster, ConsulAgents())  # doctest: +SKIP
    """

    required_agents = ("consul",)
    wanted = (
        "a Consul server on exactly the Consul servers and a Consul client on every other host, asked on every Consul "
        "server"
    )

    def _reported_agents(self, cluster: ClusterView) -> Iterable[tuple[Host, AgentName]]:
        return [(host, "consul") for host in relied_on(cluster)]

    def observe(self, cluster: ClusterView) -> ConsulAgentsView:
        """Ask every Consul server for the members and their tag `role` (GET /v1/agent/members)."""
        servers, hosts = cluster.consul_servers, HostIndex.of(cluster)
        answers = ask_every(servers, lambda host: _roles(host, hosts))
        return ConsulAgentsView(host_refs(relied_on(cluster)), host_refs(servers), answers, _left_behind(cluster))

    def judge(self, observed: ConsulAgentsView) -> Verdict:
        kinds = {host: "server" if host in observed.servers else "client" for host in observed.hosts}

        def strange(roles: dict[str, str]) -> list[str]:
            seen = {host: _KINDS.get(roles.get(host.instance_id, "")) for host in kinds}
            return [f"a Consul {kind} on {host}" for host, kind in seen.items() if kind not in (None, kinds[host])]

        def missing(roles: dict[str, str]) -> list[str]:
            known = {name for name, role in roles.items() if role in _KINDS}
            return [
                f"no Consul {kind} on {host}{_REPLACED if host in observed.left_behind else ''}"
                for host, kind in kinds.items()
                if host.instance_id not in known
            ]

        if wrong := merged(observed.answers, strange):
            return Broken("; ".join(wrong))
        if (without := merged(observed.answers, missing)) or not observed.answers:
            return Pending("; ".join(without) or "no Consul servers")
        clients = len(observed.hosts) - len(observed.servers)
        return Ok(f"{len(observed.servers)} Consul servers and {clients} clients are one cluster")


@dataclass(frozen=True)
class SeparateServers(Check[tuple[RaftView, ...]]):
    """Consul's Raft peers and Nomad's have no host in common, according to every server.

    RaftPeers checks which peers each of them has.

    >>> require(cluster, SeparateServers())  # doctest: +SKIP
    """

    required_agents = AGENTS
    wanted = "no host that is a Raft peer of both Consul and Nomad, asked on every server"

    def observe(self, cluster: ClusterView) -> tuple[RaftView, ...]:
        return tuple(observe_raft(cluster, agent) for agent in AGENTS)

    def judge(self, observed: tuple[RaftView, ...]) -> Verdict:
        """Compare the addresses; a host in both is Broken, since agents do not move to other hosts."""
        consul, nomad = (
            {peer.rpartition(":")[0].strip("[]") for answer in view.peers for peer in answer.value} for view in observed
        )
        if both := consul & nomad:
            names = {place.private_ip: str(place) for view in observed for place in view.servers}
            return Broken(f"peers of both Consul and Nomad: {', '.join(names.get(ip, ip) for ip in sorted(both))}")
        for view, peers in zip(observed, (consul, nomad), strict=True):
            if not peers:
                return Pending(f"no {view.agent} server has peers yet")
            if (stale := out_of_date(view)) is not None:
                return stale
        return Ok(f"{len(consul)} Consul peers and {len(nomad)} Nomad peers have no host in common")
