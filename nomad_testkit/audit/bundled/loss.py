"""Rules: the cluster survives the loss of a host or a zone."""

import ipaddress
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from functools import partial

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.audit.bundled.restart import seconds
from nomad_testkit.audit.facts import AgentFacts, ClusterFacts, Found, HostFacts, at, each, known, per_agent, per_client
from nomad_testkit.audit.observe import AUTOPILOT, PEERS, RAFT
from nomad_testkit.audit.rule import About, NotChecked, Suspicion, about, unless
from nomad_testkit.audit.rule import rule as any_rule

rule = partial(any_rule, topic="Survives a loss")

_REPLACING = ("Launch", "HealthCheck", "ReplaceUnhealthy")
_CLEANUP = {"consul": "AutopilotCleanupDeadServers", "nomad": "Autopilot.CleanupDeadServers"}


def _voters(cluster: ClusterFacts) -> Iterator[tuple[AgentName, list[HostFacts], int]]:
    """Yield each agent with its servers, and the number of its voters."""

    def count(agent: AgentName) -> Iterator[tuple[AgentName, list[HostFacts], int]]:
        try:
            voters = sum(bool(server.get("Voter")) for server in cluster.response(agent, RAFT)["Servers"])
        except NotChecked:  # this list needs no token, but has non-voters too
            voters = len(cluster.response(agent, PEERS) or ())
        yield agent, cluster.with_role(f"{agent}_servers"), voters

    return each(cluster.agents, count)


@rule("single-server", "warning", scope="cluster", remedy="Run three or five servers.")
def single_server(cluster: ClusterFacts) -> Found:
    """The loss of the only server loses the cluster's state."""
    for agent, servers, count in _voters(cluster):
        if count == 1:
            yield servers, about(f"{agent} has 1 voter", agent=agent)


@rule(
    "even-voters",
    "error",
    scope="cluster",
    remedy="Run three or five servers, and remove dead peers.",
    proof="The voters in the leader's Raft configuration.",
)
def even_voters(cluster: ClusterFacts) -> Found:
    """An even number of voters tolerates no more failures than one fewer; two tolerate none."""
    for agent, servers, count in _voters(cluster):
        if count and count % 2 == 0:
            doubt = "that all peers vote" if isinstance(cluster.observed[agent, RAFT], NotChecked) else ""
            yield (
                servers,
                about(unless(doubt, f"{agent} has {count} voters, of which {(count - 1) // 2} may fail"), agent=agent),
            )


@rule(
    "quorum-in-one-zone",
    "error",
    scope="cluster",
    remedy="Spread the servers over three availability zones.",
    proof="The zones in which EC2 has placed the servers.",
)
def quorum_in_one_zone(cluster: ClusterFacts) -> Found:
    """The outage of one availability zone leaves too few servers for a quorum."""
    for agent in cluster.agents:
        if len(servers := cluster.with_role(f"{agent}_servers")) < 3:
            continue
        zones = Counter(host.host.instance.availability_zone for host in servers)
        if not cluster.cloud.exists:  # the zone of a connected host is its datacenter
            raise NotChecked("needs the availability zones of the servers")
        ((zone, count),) = zones.most_common(1)
        if len(servers) - count <= len(servers) // 2:
            there = [host for host in servers if host.host.instance.availability_zone == zone]
            yield there, about(f"{count} of {len(servers)} {agent} servers are in the zone {zone}", agent=agent)


@rule(
    "bootstrap-too-low",
    "error",
    scope="cluster",
    remedy="Set bootstrap_expect to the number of servers.",
    proof="The value that the running server reports.",
)
def bootstrap_too_low(cluster: ClusterFacts) -> Found:
    """Replacements that start with an empty disk can elect a leader of their own, and split the cluster."""

    def judge(agent: AgentFacts) -> Found:
        count = len(cluster.with_role(f"{agent.name}_servers"))
        expect = agent.setting("Server.BootstrapExpect", None) or agent.setting("BootstrapExpect", None) or 0
        expect = 1 if agent.setting("Bootstrap", None) else expect
        if 0 < expect <= count // 2:
            yield (
                [agent.host],
                about(f"{agent.name} has bootstrap_expect = {expect} with {count} servers", agent=agent.name),
            )

    return each([agent for host in cluster.hosts for agent in host.agents.values() if agent.is_server], judge)


@rule("dead-servers-stay", "warning", scope="cluster", remedy="Set cleanup_dead_servers = true in autopilot.")
def dead_servers_stay(cluster: ClusterFacts) -> Found:
    """Each replaced server stays a voter, until the dead ones are the majority."""

    def judge(agent: AgentName) -> Found:
        if at(cluster.response(agent, AUTOPILOT), "CleanupDeadServers") is False:
            yield (
                cluster.with_role(f"{agent}_servers"),
                about(f"{agent}'s autopilot has CleanupDeadServers = false", agent=agent, setting=_CLEANUP[agent]),
            )

    return each(cluster.agents, judge)


def _joins(agent: AgentFacts) -> list[str]:
    """List the addresses and cloud queries that an agent joins by; Consul counts as one of Nomad's."""
    if agent.name == "consul":
        return list(agent.setting("RetryJoinLAN", ()))
    part = "Server" if agent.is_server else "Client"
    paths = (f"{part}.ServerJoin.RetryJoin", "Server.RetryJoin" if agent.is_server else "Client.Servers")
    return [address for path in paths for address in agent.setting(path, ())]


def _joins_by_consul(agent: AgentFacts) -> bool:
    if agent.name != "nomad":
        return False
    if "consul" not in agent.host.agents:  # the run may know nothing of Consul's servers
        known(agent.host.sections)
        if not getattr(agent.host.host.known_agents.get("consul"), "pid", 0):
            return False
    consul = next(iter(agent.setting("Consuls", ())), None) or agent.setting("Consul", {})
    return bool(at(consul, "ServerAutoJoin" if agent.is_server else "ClientAutoJoin", True))


def _others(cluster: ClusterFacts) -> list[AgentFacts]:
    """List the agents that have another host to join, and no Consul to find it by."""
    agents = [agent for host in cluster.hosts for agent in host.agents.values()]
    return [agent for agent in agents if cluster.with_role(f"{agent.name}_servers") != [agent.host]]


@rule("no-retry-join", "warning", scope="cluster", remedy="Set retry_join, without a limit on the attempts.")
def no_retry_join(cluster: ClusterFacts) -> Found:
    """An agent that starts while the servers are unreachable never joins them."""

    def judge(agent: AgentFacts) -> Found:
        part = "Server" if agent.is_server else "Client"
        limit = agent.setting("RetryJoinMaxAttemptsLAN", None) or agent.setting(
            f"{part}.ServerJoin.RetryMaxAttempts", None
        )
        if limit and _joins(agent):
            yield (
                [agent.host],
                about(
                    f"{agent.name} gives up joining after {limit} attempts (retry_max)",
                    agent=agent.name,
                    setting="retry_max",
                ),
            )
        elif not _joins(agent) and not _joins_by_consul(agent):
            yield [agent.host], about(f"{agent.name} has no retry_join", agent=agent.name, setting="retry_join")

    return each(_others(cluster), judge)


@rule("fixed-join-addresses", "warning", scope="cluster", remedy="Join by a tag (provider=aws) or a DNS name.")
def fixed_join_addresses(cluster: ClusterFacts) -> Found:
    """Once the servers at these addresses are replaced, an agent that starts finds no cluster."""

    def judge(agent: AgentFacts) -> Found:
        addresses = [re.sub(r":\d+$", "", address) for address in _joins(agent)]
        if not addresses or not all(map(_is_address, addresses)) or _joins_by_consul(agent):
            return
        servers = cluster.with_role(f"{agent.name}_servers")
        named = [host for host in servers if host.host.addresses & set(addresses)]
        said = f"{agent.name}'s retry_join has only {', '.join(sorted(addresses))}"
        if len(addresses) == len(named) == 1 < len(servers) and named != [agent.host]:
            yield [agent.host], about(f"{said}, one of {len(servers)} servers", agent=agent.name, name="one server")
        elif named and all(cluster.cloud.scaling_group(host) for host in named):
            yield (
                [agent.host],
                about(f"{said}, which an auto scaling group replaces", agent=agent.name, name="replaced"),
            )

    return each(_others(cluster), judge)


def _is_address(text: str) -> bool:
    try:
        return not ipaddress.ip_address(text.strip("[]")).is_loopback
    except ValueError:
        return False


def _selects(query: Mapping[str, str], tag: Mapping[str, str]) -> bool:
    """Return whether a cloud auto-join finds a tag; Consul hides some values, and EC2 takes wildcards."""
    wanted = {"Key": query.get("tag_key", "*"), "Value": query.get("tag_value", "*")}
    return all(pattern == "hidden" or fnmatchcase(tag[part], pattern) for part, pattern in wanted.items())


@rule(
    "join-tag-unmatched",
    "error",
    scope="cluster",
    remedy="Give the servers the tag, with propagate_at_launch.",
    proof="The running agent's retry_join selects none of the tags that EC2 reports for the cluster's hosts.",
)
def join_tag_unmatched(cluster: ClusterFacts) -> Found:
    """The next agent that starts looks for a tag that no server has."""

    def judge(agent: AgentFacts) -> Found:
        queries = [_unhidden(agent, _query(join)) for join in _joins(agent)]
        if not queries or _joins_by_consul(agent) or not all(one.get("provider") == "aws" for one in queries):
            return
        # A Consul agent can join by any member.
        members = [host for host in cluster.hosts if "consul" in host.agents and host is not agent.host]
        hosts = {*cluster.with_role(f"{agent.name}_servers"), *(members if agent.name == "consul" else ())}
        tags = [tag for host in hosts for tag in cluster.cloud.instance(host).get("Tags", ())]
        if not any(_selects(query, tag) for query in queries for tag in tags):
            values = ", ".join(query.get("tag_value", "") for query in queries)
            is_here = all(query.get("region", cluster.cloud.region) == cluster.cloud.region for query in queries)
            found = f"{agent.name} joins by tag_value={values}, which no server has under that tag_key"
            yield (
                [agent.host],
                about(unless("" if is_here else "that the other region has no such host", found), agent=agent.name),
            )

    return each(_others(cluster), judge)


def _query(join: str) -> dict[str, str]:
    return {name: value.strip('"') for name, value in re.findall(r'(\w+)=("[^"]*"|\S*)', join.replace('\\"', '"'))}


def _unhidden(agent: AgentFacts, query: dict[str, str]) -> dict[str, str]:
    """Complete a query by the agent's files, since Consul hides tag_key."""
    given = [value for path, value in agent.on_disk.values if path == "retry_join"]
    same = [one for one in map(_query, given) if one | {"tag_key": "hidden"} == query]
    return same[0] if len(same) == 1 else query


@rule(
    "gossip-key-stale",
    "error",
    scope="cluster",
    remedy="Put the current key into the setting encrypt, on the hosts and wherever new hosts get it.",
    proof="The key in the parsed configuration is not in the agent's keyring, and no other host is configured with "
    "one that is.",
)
def gossip_key_stale(cluster: ClusterFacts) -> Found:
    """The gossip key was rotated, and a new host that gets the configured one cannot join."""

    def judge(agent: AgentFacts) -> Found:
        known(agent.host.sections)
        keyring = agent.on_disk.keyring
        if keyring and (key := agent.on_disk.gossip_key) and key not in keyring:
            others = [host.agents[agent.name].on_disk.gossip_key for host in cluster.hosts if agent.name in host.agents]
            some_are_current = any(one and one in keyring for one in others)
            doubt = "that new hosts get it; some have the current key" if some_are_current else ""
            yield (
                [agent.host],
                about(unless(doubt, f"{agent.name}'s configured gossip key is not in its keyring"), agent=agent.name),
            )

    return each([agent for host in cluster.hosts for agent in host.agents.values()], judge)


@rule(
    "server-leaves", "warning", remedy="Let servers stay in the peer set when they stop; autopilot removes dead ones."
)
@per_agent
def server_leaves(agent: AgentFacts) -> Iterator[About]:
    """A server that leaves at each stop shrinks the peer set, and a restart of several loses the quorum for good."""
    if agent.is_server and not (agent.name == "nomad" and agent.is_client) and (setting := _leaves(agent)):
        yield about(f"the {agent.name} server leaves when its unit stops ({setting})", setting=setting.split()[0])


@rule("client-stays", "warning", remedy="Let Consul clients leave when they stop (leave_on_terminate = true).")
@per_agent
def client_stays(agent: AgentFacts) -> Iterator[About]:
    """Each terminated host stays in Consul's catalog for three days, with its services failing."""
    if agent.name == "consul" and agent.is_client and not _leaves(agent):
        setting = "SkipLeaveOnInt = true" if agent.stop_signal == "Int" else "LeaveOnTerm = false"
        yield about(
            f"the consul client does not leave at its unit's stop signal ({setting})", setting=setting.split()[0]
        )


def _leaves(agent: AgentFacts) -> str:
    """Return the setting by which an agent leaves when systemd stops it; empty if it does not."""
    if agent.name == "consul" and "leave" in agent.section("stop"):
        return "ExecStop runs `consul leave`"
    signal = "Int" if _interrupts(agent) else agent.stop_signal
    if agent.name == "consul" and signal == "Int":
        return "" if agent.required_setting("SkipLeaveOnInt") else "SkipLeaveOnInt = false"
    return f"LeaveOn{signal} = true" if agent.required_setting(f"LeaveOn{signal}") else ""


def _interrupts(agent: AgentFacts) -> bool:
    """Return whether the unit's ExecStop, or a script that it names, sends SIGINT."""
    return bool(re.search(r"SIGINT|kill", agent.section("stop")))


@rule("no-drain", "warning", remedy="Set drain_on_shutdown and leave_on_terminate, or drain in a lifecycle hook.")
@per_client
def no_drain(agent: AgentFacts) -> Iterator[About]:
    """A client that is scaled in loses its allocations instead of migrating them."""
    drain, host = agent.setting("Client.Drain", None), agent.host
    # ExecStop may choose the signal, so that a mere restart does not drain.
    signals = ("Int", "Term") if _interrupts(agent) else (agent.stop_signal,)
    if drain is not None and any(agent.required_setting(f"LeaveOn{signal}") for signal in signals):
        deadline, stop = at(drain, "Deadline", "1h"), agent.unit.get("TimeoutStopUSec", "infinity")
        if seconds(deadline) > seconds(stop):
            yield about(
                f"the drain may take {deadline}, but systemd kills nomad after {stop} (TimeoutStopSec)",
                setting="TimeoutStopSec",
            )
        return
    group = None if int(host.section("drain") or 0) else host.cloud.scaling_group(host)
    if group and not any("TERMINATING" in hook["LifecycleTransition"] for hook in host.cloud.lifecycle_hooks(group)):
        unused = f"drain_on_shutdown has no effect without LeaveOn{agent.stop_signal}"
        found = f"{'no drain_on_shutdown' if drain is None else unused}, and its group has no lifecycle hook"
        yield about(Suspicion(found, "that no other program drains it"), setting="Client.Drain")


@rule("spot-servers", "warning", remedy="Run servers on on-demand instances.")
def spot_servers(host: HostFacts) -> Iterator[About]:
    """AWS can reclaim all spot instances of one type at once."""
    if host.roles - {"nomad_clients"} and host.cloud.instance(host).get("InstanceLifecycle") == "spot":
        yield about("the server is a spot instance")


@rule("not-replaced", "warning", remedy="Put the hosts into an auto scaling group, and resume its processes.")
def not_replaced(host: HostFacts) -> Iterator[About]:
    """A host that fails stays missing until somebody notices."""
    if (group := host.cloud.scaling_group(host)) is None:
        yield about("no auto scaling group replaces the host")
    elif suspended := [
        one["ProcessName"] for one in group.get("SuspendedProcesses", ()) if one["ProcessName"] in _REPLACING
    ]:
        yield about(f"its auto scaling group has suspended {', '.join(sorted(suspended))}", name=suspended)


@rule("may-shrink-below-quorum", "warning", scope="cluster", remedy="Set min_size to the number of servers.")
def may_shrink_below_quorum(cluster: ClusterFacts) -> Found:
    """One scaling action can terminate the majority of the servers."""
    for agent in cluster.agents:
        servers = cluster.with_role(f"{agent}_servers")
        groups = [cluster.cloud.scaling_group(host) for host in servers]
        least = {group["AutoScalingGroupName"]: group["MinSize"] for group in groups if group}
        if len(servers) > 1 and (size := sum(least.values()) + groups.count(None)) <= len(servers) // 2:
            yield servers, about(f"min_size is {size} for {len(servers)} servers", agent=agent)


@rule(
    "image-gone",
    "error",
    remedy="Point the launch template at an AMI that exists.",
    proof="EC2 does not know the AMI of the group's launch template.",
)
def image_gone(host: HostFacts) -> Iterator[About]:
    """The auto scaling group cannot launch a replacement."""
    cloud = host.cloud
    if group := cloud.scaling_group(host):
        image_id = cloud.next_image(group)
        if image_id.startswith("ami-") and not cloud.has_image(image_id):
            yield about(f"its auto scaling group launches {image_id}, which is deregistered")
