"""The health of the servers according to autopilot and gossip, asked on every server."""

from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.agents.agent import AgentName, serf_status
from nomad_testkit.checks.per_agent import (
    AgentView,
    PerAgentCheck,
    all_of,
    every_server,
    is_sized,
    relied_on,
    servers_of,
)
from nomad_testkit.cluster.check import ClusterView, Verdict, ask_every, host_refs, is_shared, merged
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, gone_ids
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.errors import TestkitError
from nomad_testkit.wait import Ok, Pending

_NON_VOTER_TAGS = ("nonvoter", "read_replica", "ap_zone")
"""The gossip tags of read replicas, and of servers in redundancy zones, where all but one stand by."""


def _described(server: Mapping[str, Any]) -> str:
    state = "healthy" if server["Healthy"] else "unhealthy"
    role = "" if server["Voter"] else ", not a voter"
    return f"{server['Name']} is {state} (serf {server['SerfStatus']}, last contact {server['LastContact']}{role})"


def _without_vote(answer: Mapping[str, Any]) -> frozenset[str]:
    return frozenset(server["Name"] for server in answer.get("Servers") or () if not server["Voter"])


def need_no_vote(cluster: ClusterView, agent: AgentName, names: frozenset[str]) -> frozenset[str]:
    """Return those of some servers without a vote that need none.

    Where faults are allowed, a server that has just come back must get its vote before the next one is stopped.
    """
    if not names or (not is_sized(cluster, f"{agent}_servers") and unmet(cluster, "disruption")):
        return names
    members = servers_of(cluster, agent)[0].api(agent).members()
    return names & {member["Name"] for member in members if any(map(member["Tags"].get, _NON_VOTER_TAGS))}


def _unhealthy(agent: AgentName, count: int, answer: Mapping[str, Any], non_voters: frozenset[str]) -> list[str]:
    """Say what is wrong in one server's answer; `count` servers are expected."""
    servers = answer.get("Servers") or ()
    waiting = _without_vote(answer) - non_voters
    if bad := [_described(server) for server in servers if not server["Healthy"] or server["Name"] in waiting]:
        return [f"{agent} autopilot: {', '.join(bad)}"]
    if len(servers) != count:
        names = ", ".join(server["Name"] for server in servers) or "none"
        return [f"{agent} autopilot knows {len(servers)} servers: {names}"]
    return [] if answer["Healthy"] else [f"{agent} autopilot is unhealthy"]


@dataclass(frozen=True)
class AutopilotHealthy(PerAgentCheck[AgentView[dict[str, Any]]]):
    """Autopilot considers every server a healthy voter, in Consul and in Nomad.

    A server gets its vote only after the `server_stabilization_time` of the agents' autopilot block, 10 s by default.
    Read replicas need none. Nor does any server of a cluster that was connected without --servers and --allow-faults.

    >>> require(cluster, AutopilotHealthy())  # doctest: +SKIP
    """

    wanted = "autopilot healthy, with every server a healthy voter, in Consul and in Nomad"

    def _reported_agents(self, cluster: ClusterView) -> Iterable[tuple[Host, AgentName]]:
        return every_server(cluster, self.agents)

    def observe_one(self, cluster: ClusterView, agent: AgentName) -> AgentView[dict[str, Any]]:
        """Ask every server (GET /v1/operator/autopilot/health, which is alike in both agents)."""
        answers = ask_every(servers_of(cluster, agent), lambda host: host.api(agent).autopilot_health())
        names = frozenset(name for answer in answers for name in _without_vote(answer.value))
        return AgentView(agent, answers, non_voters=need_no_vote(cluster, agent, names))

    def judge_one(self, view: AgentView[dict[str, Any]]) -> Verdict:
        wrong = merged(view.answers, lambda answer: _unhealthy(view.agent, len(view.answers), answer, view.non_voters))
        others = f", without a vote: {', '.join(sorted(view.non_voters))}" if view.non_voters else ""
        if wrong:
            return Pending("; ".join(wrong))
        return Ok(f"{view.agent} autopilot is healthy{others}")


def _behind(agent: AgentName, answer: Mapping[str, Any]) -> Iterator[str]:
    """Describe how servers differ from their leader in one server's answer."""
    servers = answer.get("Servers") or ()
    leader = next((server for server in servers if server["Leader"]), None)
    if leader is None:
        yield f"{agent} autopilot knows no leader"
        return
    for server in servers:
        if (server["LastTerm"], server["LastIndex"]) < (leader["LastTerm"], leader["LastIndex"]):
            yield (
                f"{server['Name']} is behind {agent} leader {leader['Name']}: term {server['LastTerm']} and index "
                f"{server['LastIndex']} instead of {leader['LastTerm']} and {leader['LastIndex']}"
            )
        if server["Version"] != leader["Version"]:
            yield f"{server['Name']} runs {agent} {server['Version']}, the leader {leader['Version']}"


@dataclass(frozen=True)
class HealthyServers(AutopilotHealthy):
    """Health as defined by Nomad's own release tests.

    Autopilot considers every server healthy, their last index and term are at least the leader's, and all run the same
    version. Under load a follower may be an entry behind, so this may take a few tries.

    >>> require(cluster, HealthyServers(), within=30)  # doctest: +SKIP
    """

    wanted = "every server healthy, not behind the leader's log, all of one version, in Consul and in Nomad"

    def judge_one(self, view: AgentView[dict[str, Any]]) -> Verdict:
        behind = merged(view.answers, lambda answer: _behind(view.agent, answer))
        level: Verdict = Ok(f"{view.agent} servers are level with their leader")
        if behind:
            level = Pending("; ".join(behind))
        return all_of([super().judge_one(view), level])


def members_of(host: Host, agent: AgentName, hosts: HostIndex, only: Container[str] | None) -> dict[str, str]:
    """Return the Serf status of each gossip member that an agent knows, by host (GET /v1/agent/members).

    With `only`, Consul clients count only on the hosts with these ids.
    """
    return {
        key: serf_status(member)
        for key, member in hosts.keyed(host.api(agent).members()).items()
        if only is None or key in only or member["Tags"].get("role") != "node"
    }


def _calls_itself_alive(host: Host, agent: AgentName, hosts: HostIndex) -> bool:
    try:
        return members_of(host, agent, hosts, None).get(host.instance_id) == "alive"
    except TestkitError:
        return False


def _retired(cluster: ClusterView, agent: AgentName, failed: Collection[str]) -> set[str]:
    """Return those of some failed members that were servers on terminated hosts, and that Raft no longer has.

    Autopilot makes a failed server leave gossip only if the leader knows it there. A leader that joined later does
    not, so the other servers list it as failed until Serf forgets it after days.
    """
    former: Mapping[str, Host] = {} if is_shared(cluster) else getattr(cluster, "former_hosts", {})
    may_return = {one.instance_id for one in getattr(cluster, "stopped", ())}
    gone = (former.keys() & failed & gone_ids(cluster)) - may_return
    if not gone:
        return set()
    servers = servers_of(cluster, agent)
    peers = {peer for answer in ask_every(servers, lambda host: host.api(agent).peers()) for peer in answer.value}
    groups = {host.instance.group for host in servers}
    return {key for key in gone if former[key].instance.group in groups and former[key].rpc_address(agent) not in peers}


def _with_nomad(cluster: ClusterView) -> set[str]:
    """Return the ids of the hosts that the cluster relies on, and of those that ran Nomad and are lost."""
    roles = getattr(cluster, "roles", None)
    groups = (*roles.nomad_servers, *roles.nomad_clients) if roles else ()
    lost = (instance for instance in getattr(cluster, "stopped", ()) if instance.group in groups)
    return {instance.instance_id for instance in lost} | {host.instance_id for host in relied_on(cluster)}


@dataclass(frozen=True)
class NoFailedMembers(PerAgentCheck[AgentView[dict[str, str]]]):
    """Every server's gossip members are exactly the cluster's hosts (Consul) and servers (Nomad), all alive.

    Members that left deliberately do not count: both agents list them for days. Nor do terminated servers that Raft
    no longer has, or the hosts without Nomad that share a connected cluster's Consul. A member that a server lists as
    leaving is asked itself: after a restart or a partition, Serf can keep that status for good for an agent that is
    back.

    >>> require(cluster, NoFailedMembers())  # doctest: +SKIP
    """

    wanted = "exactly the cluster's hosts as Consul members and its servers as Nomad members, all alive"

    besides: frozenset[str] = field(default=frozenset(), repr=False, kw_only=True)
    """Members that do not count, such as those that were no hosts of the cluster before an operation."""

    def _reported_agents(self, cluster: ClusterView) -> Iterable[tuple[Host, AgentName]]:
        return [*((host, "consul") for host in relied_on(cluster)), *every_server(cluster, ["nomad"])]

    def observe_one(self, cluster: ClusterView, agent: AgentName) -> AgentView[dict[str, str]]:
        """Ask every server for its members (GET /v1/agent/members)."""
        expected = relied_on(cluster) if agent == "consul" else cluster.nomad_servers
        hosts, only = HostIndex.of(cluster), _with_nomad(cluster) if is_shared(cluster) else None
        answers = ask_every(servers_of(cluster, agent), lambda host: members_of(host, agent, hosts, only))
        leaving = {key for answer in answers for key, status in answer.value.items() if status == "leaving"}
        doubted = (host for host in expected if host.instance_id in leaving)
        back = {host.instance_id for host in doubted if _calls_itself_alive(host, agent, hosts)}
        failed = {key for answer in answers for key, status in answer.value.items() if status == "failed"}
        retired = _retired(cluster, agent, failed)

        def corrected(members: dict[str, str]) -> dict[str, str]:
            members = members | {key: "left" for key in retired if members.get(key) == "failed"}
            return members | {key: "alive" for key in back if members.get(key) == "leaving"}

        answers = tuple(replace(answer, value=corrected(answer.value)) for answer in answers)
        return AgentView(agent, answers, host_refs(expected))

    def judge_one(self, view: AgentView[dict[str, str]]) -> Verdict:
        expected = {place.instance_id: place for place in view.expected}
        join = {"consul": "consul join", "nomad": "nomad server join"}[view.agent]
        # Serf can take an agent that left and came back for one that still leaves (MergeRemoteState, delegate.go).
        hints = {"leaving": f" (if it stays so while it runs, `{join} SERVER` on it announces it again)"}

        def faults(members: dict[str, str]) -> list[str]:
            present = {
                name: status for name, status in members.items() if status != "left" and name not in self.besides
            }
            sick = {name: status for name, status in present.items() if status != "alive"}
            issues = [f"{name} is {status}{hints.get(status, '')}" for name, status in sick.items()]
            issues += [f"{expected[name]} is missing" for name in expected if name not in present]
            issues += [f"{name} is not of this cluster" for name in present if name not in expected]
            return [f"{view.agent} members: {', '.join(issues)}"] if issues else []

        wrong = merged(view.answers, faults)
        if wrong:
            return Pending("; ".join(wrong))
        return Ok(f"{len(expected)} {view.agent} members are alive")
