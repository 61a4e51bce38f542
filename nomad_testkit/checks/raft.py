"""Raft as each server sees it: the peers, one leader, no split, and the same bootstrap_expect everywhere."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import ClassVar

from nomad_testkit.agents.agent import AGENTS, RPC_PORTS, AgentName
from nomad_testkit.checks.health import need_no_vote
from nomad_testkit.checks.per_agent import PerAgentCheck, every_server, in_agents, servers_of
from nomad_testkit.cluster.check import (
    Answer,
    ClusterView,
    HostRef,
    Unanswered,
    Verdict,
    ask_every,
    host_refs,
    is_shared,
)
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.leaders_view import leader_named_by, leaders_view
from nomad_testkit.errors import Cause, HostError, WaitTimeout
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, either, wait_until

LEASE_SECONDS = 2.0
"""How long two servers may claim to lead: four times the lease, after which a leader without a majority steps down."""


@dataclass(frozen=True, slots=True)
class RaftView:
    """The Raft peers and the leader that each server of one agent reports."""

    agent: AgentName
    servers: tuple[HostRef, ...]
    peers: tuple[Answer[tuple[str, ...]], ...]
    leader: tuple[Answer[str], ...] = ()
    addresses: Mapping[str, str] = field(default_factory=dict)
    """By instance id, what Raft calls a server, if that is not its private address with the default port."""
    without_vote: frozenset[str] = frozenset()
    """The addresses of the peers that have yet to get their vote."""

    def address(self, server: HostRef) -> str:
        """Return what its peers should call a server."""
        return self.addresses.get(server.instance_id) or f"{server.private_ip}:{RPC_PORTS[self.agent]}"

    @property
    def expected(self) -> dict[str, HostRef]:
        """The servers by the Raft addresses that their peers should know."""
        return {self.address(server): server for server in self.servers}

    def name(self, address: str) -> str:
        """Name the server behind a Raft address."""
        server = self.expected.get(address)
        return server.instance_id if server else f"{address} (not of this cluster)"


def _has_rpc_address(host: Host, agent: AgentName) -> bool:
    return agent in host.known_agents and bool(host.known_agents[agent].rpc_address)


def observe_raft(cluster: ClusterView, agent: AgentName) -> RaftView:
    """Ask every server for its Raft peers and its leader (GET /v1/status/peers and /v1/status/leader).

    A leader without a majority steps down within its lease (500 ms in both agents). So while several servers claim to
    lead, all are asked again, for at most LEASE_SECONDS.
    """
    servers = servers_of(cluster, agent)
    addresses = {host.instance_id: host.rpc_address(agent) for host in servers}

    def ask(host: Host) -> tuple[tuple[str, ...], str]:
        return tuple(sorted(host.api(agent).peers())), leader_named_by(host, agent)

    def look() -> RaftView:
        answers = ask_every(servers, ask)
        peers = tuple(Answer(answer.host, answer.value[0]) for answer in answers)
        leaders = tuple(Answer(answer.host, answer.value[1]) for answer in answers)
        return RaftView(agent, host_refs(servers), peers, leaders, addresses)

    view = look()
    if {peer for answer in view.peers for peer in answer.value} - set(addresses.values()):
        # A server that was launched after the deployment may have another port or address than the default.
        for host in servers:
            if getattr(host, "has_ssh", False) and not is_shared(cluster) and not _has_rpc_address(host, agent):
                with suppress(HostError):
                    host.discover()
                addresses[host.instance_id] = host.rpc_address(agent)

    def probe() -> Ok[None] | Pending:
        nonlocal view
        view = look()
        if len(_leading(view)) > 1:
            return Pending("several leaders")
        return Ok(None)

    if len(_leading(view)) > 1:
        with suppress(WaitTimeout):
            wait_until("one leader", probe, deadline=Deadline.after(LEASE_SECONDS))
    return view


def split(view: RaftView) -> str | None:
    """Describe which peers each server sees if the servers form several clusters; None if they form one.

    There are several clusters if two servers have no peer in common, if two servers lead, or if a server leads a
    cluster of itself alone while others follow another leader, whichever peers those others list. A new server does not
    count until it is among its own peers: while it replays the log, it lists those of earlier times.

    >>> a, b = HostRef("i-1", "10.0.0.1", "10.0.0.1"), HostRef("i-2", "10.0.0.2", "10.0.0.2")
    >>> alone = (Answer(a, ("10.0.0.1:8300",)), Answer(b, ("10.0.0.2:8300",)))
    >>> split(RaftView("consul", (a, b), alone))
    'consul is split: i-1 (10.0.0.1) sees only itself; i-2 (10.0.0.2) sees only itself'
    """
    groups = {frozenset(answer.value) for answer in view.peers if view.address(answer.host) in answer.value}
    apart = len(groups) > 1 and not any(group & other for group in groups for other in groups if group is not other)
    if not apart and not _leads_itself(view) and len(_leading(view)) < 2:
        return None
    leaders = "" if apart else f"; leaders: {_list(_leading(view))}"
    return f"{view.agent} is split: " + "; ".join(_sees(view, answer) for answer in view.peers) + leaders


def _leading(view: RaftView) -> list[HostRef]:
    """List the servers that name themselves as leader."""
    return [answer.host for answer in view.leader if answer.value == view.address(answer.host)]


def _leads_itself(view: RaftView) -> bool:
    """Whether a server leads itself as its only peer, while another server that has peers does not follow it."""
    named = {answer.host: answer.value for answer in view.leader}
    for answer in view.peers:
        own = view.address(answer.host)
        if answer.value == (own,) and named.get(answer.host) == own:
            others = [other.host for other in view.peers if other.value and other.host != answer.host]
            if any(named.get(place) != own for place in others):
                return True
    return False


def _sees(view: RaftView, answer: Answer[tuple[str, ...]]) -> str:
    own = view.address(answer.host)
    others = [view.name(address) for address in answer.value if address != own]
    if not answer.value:
        return f"{answer.host} reports no peers"
    if not others:
        return f"{answer.host} sees only itself"
    itself = "itself and " if own in answer.value else ""
    return f"{answer.host} sees only {itself}{', '.join(others)}"


def out_of_date(view: RaftView) -> Pending | None:
    """Reject the peers that a server without a leader lists: nobody tells it of changes."""
    alone = [answer.host for answer in view.leader if not answer.value]
    if alone:
        return _leader_first(view, f"no {view.agent} leader on {_list(alone)}, so their peers may be out of date")
    return None


def _leader_first(view: RaftView, symptom: str) -> Pending:
    """Put the leader's view before a symptom, if there is one leader, and servers that do not follow it."""
    leading = _leading(view)
    alone = {view.address(answer.host): answer.host for answer in view.leader if not answer.value}
    if len(leading) != 1 or not alone:
        return Pending(symptom)
    peers = next(answer.value for answer in view.peers if answer.host == leading[0])
    return Pending(f"{leaders_view(view.agent, leading[0], peers, alone)}; {symptom}")


def _list(some: Sequence[HostRef]) -> str:
    return ", ".join(str(place) for place in some) or "none"


def _observe_votes(cluster: ClusterView, view: RaftView) -> RaftView:
    """Add the peers that need a vote and have none, according to any server (GET /v1/operator/raft/configuration)."""

    def without_vote(host: Host) -> dict[str, str]:
        peers = host.api(view.agent).get("/v1/operator/raft/configuration", stale="true")["Servers"]
        return {peer["Node"]: peer["Address"] for peer in peers if not peer["Voter"]}

    def without_vote_by_autopilot(host: Host) -> dict[str, str]:
        known = {peer["Address"]: peer for peer in host.api(view.agent).autopilot_health().get("Servers") or ()}
        # Autopilot learns of a new peer some seconds late.
        peers = [known.get(address, {"Name": address, "Address": address}) for address in view.expected]
        return {peer["Name"]: peer["Address"] for peer in peers if not peer.get("Voter")}

    servers = servers_of(cluster, view.agent)
    try:
        answers = ask_every(servers, without_vote)
    except Unanswered as error:
        if not error.refused:
            raise
        # Nomad shows Raft's configuration only to a management token, but autopilot's view to operator:read.
        answers = ask_every(servers, without_vote_by_autopilot)
    peers = {name: address for answer in answers for name, address in answer.value.items()}
    excepted = need_no_vote(cluster, view.agent, frozenset(peers))
    return replace(view, without_vote=frozenset(peers[name] for name in peers.keys() - excepted))


class _RaftCheck(PerAgentCheck[RaftView]):
    def _reported_agents(self, cluster: ClusterView) -> Iterable[tuple[Host, AgentName]]:
        return every_server(cluster, self.agents)

    def observe_one(self, cluster: ClusterView, agent: AgentName) -> RaftView:
        return observe_raft(cluster, agent)


@dataclass(frozen=True)
class RaftPeers(_RaftCheck):
    """Every Consul and Nomad server has a leader, and exactly the cluster's `count` servers as Raft peers.

    Each peer needs its vote, with the same exceptions as in AutopilotHealthy. With ACLs, the token needs
    ``operator:read``.

    >>> require(cluster, RaftPeers(3))  # doctest: +SKIP
    """

    count: int
    agents: tuple[AgentName, ...] = AGENTS

    @property
    def wanted(self) -> str:
        return f"exactly the {self.count} servers as Raft peers, {in_agents(self.agents)}, on every server"

    def observe_one(self, cluster: ClusterView, agent: AgentName) -> RaftView:
        view = super().observe_one(cluster, agent)
        return _observe_votes(cluster, view) if isinstance(self.judge_one(view), Ok) else view

    def judge_one(self, view: RaftView) -> Verdict:
        """Compare each server's peers with the cluster's servers; a split is Broken."""
        # Raft clusters that were bootstrapped separately never merge, although gossip joins them.
        if parted := split(view):
            return Broken(parted, Cause("cluster-split", view.agent))
        if (stale := out_of_date(view)) is not None:
            return stale
        if len(view.servers) != self.count:
            return Pending(f"the cluster has {len(view.servers)} {view.agent} servers: {_list(view.servers)}")
        expected = set(view.expected)
        wrong = [answer for answer in view.peers if set(answer.value) != expected]
        if not wrong and view.without_vote:
            names = ", ".join(sorted(map(view.name, view.without_vote)))
            return Pending(f"{view.agent} has {self.count} peers, but {names} without a vote")
        if not wrong:
            return Ok(f"{view.agent}: {self.count} peers on every server")
        parts = []
        for answer in sorted(wrong, key=lambda answer: answer.host not in _leading(view)):
            missing = sorted(view.name(address) for address in expected - set(answer.value))
            extra = sorted(view.name(address) for address in set(answer.value) - expected)
            text = f"{answer.host} has {len(answer.value)} {view.agent} peers"
            text += f", without {', '.join(missing)}" if missing else ""
            text += f", with {', '.join(extra)}" if extra else ""
            parts.append(text)
        return Pending("; ".join(parts))


@dataclass(frozen=True)
class NotSplit(_RaftCheck):
    """The servers form one Raft cluster, not several.

    Three servers with a bootstrap_expect of 1, for example, form three. That is Broken at once, since Raft clusters
    that were bootstrapped separately never merge (Consul's and Nomad's documentation of `bootstrap_expect`).

    >>> require(cluster, NotSplit())  # doctest: +SKIP
    """

    agents: tuple[AgentName, ...] = AGENTS

    @property
    def wanted(self) -> str:
        return f"one Raft cluster, {in_agents(self.agents)}: no server that sees only itself, and no two leaders"

    def judge_one(self, view: RaftView) -> Verdict:
        if parted := split(view):
            return Broken(parted, Cause("cluster-split", view.agent))
        outside = [answer for answer in view.peers if view.address(answer.host) not in answer.value]
        if outside:
            return _leader_first(view, f"{view.agent}: " + "; ".join(_sees(view, answer) for answer in outside))
        return either(out_of_date(view), Ok(f"{view.agent} is one cluster"))


@dataclass(frozen=True)
class Leader(_RaftCheck):
    """Every server names the same leader, in Consul and in Nomad, and that leader is one of the peers.

    >>> require(cluster, Leader())  # doctest: +SKIP
    """

    agents: tuple[AgentName, ...] = AGENTS

    @property
    def wanted(self) -> str:
        return f"one leader, the same on every server, {in_agents(self.agents)}"

    def judge_one(self, view: RaftView) -> Verdict:
        none = [answer.host for answer in view.leader if not answer.value]
        if none or not view.leader:
            return _leader_first(view, f"no {view.agent} leader on {_list(none or view.servers)}")
        leaders = {answer.value for answer in view.leader}
        if len(leaders) > 1:
            said = "; ".join(f"{answer.host} says {view.name(answer.value)}" for answer in view.leader)
            return Pending(f"several {view.agent} leaders: {said}")
        (leader,) = leaders
        if leader not in view.expected:
            return Pending(f"the {view.agent} leader is {view.name(leader)}")
        without = [answer.host for answer in view.peers if leader not in answer.value]
        if without:
            return Pending(f"{view.agent} leader {view.name(leader)} is not among the peers of {_list(without)}")
        return Ok(f"{view.agent} leader is {view.name(leader)}")


@dataclass(frozen=True, slots=True)
class BootstrapView:
    """The bootstrap_expect of each server of one agent."""

    agent: AgentName
    answers: tuple[Answer[int], ...]
    hosts_missing: bool = False
    """Whether hosts of the cluster are missing, so that the number of servers is not final."""


def _bootstrap_expect(host: Host, agent: AgentName) -> int:
    if agent == "nomad":
        return int(host.nomad.agent()["config"]["Server"]["BootstrapExpect"])
    running = host.consul.agent()["DebugConfig"]
    # Consul turns a bootstrap_expect of 1 into `bootstrap`, and then reports 0.
    return 1 if running["Bootstrap"] or running.get("DevMode") else int(running["BootstrapExpect"])


@dataclass(frozen=True)
class BootstrapExpectAgrees(PerAgentCheck[BootstrapView]):
    """Every server's bootstrap_expect is the number of servers.

    Any other value is Broken at once: an agent reads its configuration only when it starts.

    >>> require(cluster, BootstrapExpectAgrees())  # doctest: +SKIP
    """

    only_deployed: ClassVar[bool] = True  # it has no meaning any more once the servers have formed a cluster
    agents: tuple[AgentName, ...] = AGENTS

    @property
    def wanted(self) -> str:
        return f"bootstrap_expect equal to the number of servers on each of them, {in_agents(self.agents)}"

    def observe_one(self, cluster: ClusterView, agent: AgentName) -> BootstrapView:
        """Ask every server for its running configuration (GET /v1/agent/self)."""
        answers = ask_every(servers_of(cluster, agent), lambda host: _bootstrap_expect(host, agent))
        return BootstrapView(agent, answers, bool(cluster.missing_hosts))

    def judge_one(self, view: BootstrapView) -> Verdict:
        count = len(view.answers)
        if all(answer.value == count for answer in view.answers):
            return Ok(f"{view.agent}: bootstrap_expect {count} on every server")
        differs = len({answer.value for answer in view.answers}) > 1
        said = "; ".join(f"{answer.value} on {answer.host}" for answer in view.answers)
        kind = "differs between servers" if differs else f"is not the number of servers, {count}"
        text = f"{view.agent}'s bootstrap_expect {kind}: {said}"
        cause = Cause("bootstrap-expect", view.agent, remedy="set bootstrap_expect to the number of servers on each")
        if view.hosts_missing and not differs:
            return Pending(text)
        return Broken(text, cause)
