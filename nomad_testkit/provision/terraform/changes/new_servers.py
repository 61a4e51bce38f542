"""Follow whether the servers that an apply launches become members, and explain one that never does."""

import re
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.agent_logs import last_messages
from nomad_testkit.cluster.auto_join import empty_lookups
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import USER_DATA_UNIT
from nomad_testkit.cluster.join_obstacles import LASTING_SECONDS
from nomad_testkit.cluster.log_lines import Level, Message, errors_in, stamp_seconds
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.cluster.stuck_hosts import stuck_hosts
from nomad_testkit.cluster.waiting_user_data import describe
from nomad_testkit.errors import HostError
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Clock

_QUOTE_WIDTH = 240


@dataclass(frozen=True)
class Outsider:
    """A new server that no member has ever listed as alive."""

    host: Host
    agent: AgentName
    seconds: float
    """For how long its host had run when a member was last asked."""


class NewServers:
    """Asks the members about the new servers. It has to while they run: without a quorum, their ACLs may refuse it."""

    def __init__(self, cluster: Cluster, earlier: Collection[str], clock: Clock = time.monotonic) -> None:
        self._cluster, self._clock = cluster, clock
        self._members = {agent: set(earlier) for agent in cluster.agents}
        self._first_seen: dict[str, float] = {}
        self._outsiders: dict[tuple[str, AgentName], Outsider] = {}

    def look(self, seconds: float) -> None:
        """Ask once for each agent that has a server which is no member yet, and wait so long for the responses."""
        for agent, members in self._members.items():
            servers = servers_of(self._cluster, agent)
            new = [host for host in servers if host.instance_id not in members]
            if not new:
                continue
            # A server that has joined nobody still lists itself, and the other new ones.
            witnesses = {host.instance_id: partial(self._alive, host, agent) for host in servers if host not in new}
            answers, _ = ask_within(seconds, witnesses)
            # ACLs filter the list silently.
            lists = [alive for witness, alive in answers.items() if witness in alive]
            for host in new:
                age = self._clock() - self._first_seen.setdefault(host.instance_id, self._clock())
                if any(host.instance_id in alive for alive in lists):
                    members.add(host.instance_id)
                    self._outsiders.pop((host.instance_id, agent), None)
                elif lists:
                    self._outsiders[host.instance_id, agent] = Outsider(host, agent, age)

    def _alive(self, witness: Host, agent: AgentName) -> set[str]:
        listed = HostIndex.of(self._cluster).current(witness.api(agent).members())
        return {instance_id for instance_id, member in listed.items() if Listed.of(member).live}

    def first_outsider(self, agents: Collection[AgentName]) -> Outsider | None:
        """Return the server that has had the most time to join one of these agents."""
        usual, found = _usual_seconds(self._cluster), []
        for one in self._outsiders.values():
            # Once a new server has joined, a later one that is still booting explains nothing.
            has_forerunner = not self._members[one.agent].isdisjoint(self._first_seen)
            if one.agent in agents and (one.seconds >= usual or not has_forerunner):
                found.append(one)
        if not found:
            return None
        eldest = max(found, key=lambda one: one.seconds)
        # Nomad may find its servers through Consul.
        return self._outsiders.get((eldest.host.instance_id, "consul"), eldest)

    def members_of(self, agent: AgentName) -> list[Host]:
        """List the servers that still run, and that are members."""
        return [host for host in servers_of(self._cluster, agent) if host.instance_id in self._members[agent]]


@dataclass(frozen=True)
class Explanation:
    """What is known about an outsider."""

    clauses: Sequence[str]
    """The fact, and then a quote from each side that has one."""
    logs: str
    may_be_slow: bool
    """Whether nobody has refused it, and the cluster's first hosts needed more time than it had."""


def explain(cluster: Cluster, outsider: Outsider, members: Sequence[Host]) -> Explanation:
    """Read the logs of an outsider and of the members. A host that cannot be read is left out."""
    host, agent = outsider.host, outsider.agent
    refusals = {member.name: errors for member in members if (errors := _errors_about(host, member, agent))}
    clauses = [f"the new server {host.name} never became a member of {agent.title()} in {outsider.seconds:.0f} s"]
    clauses += empty_lookups(host, as_target(cluster.target), cluster.hosts)
    for name, errors in list(refusals.items())[:1]:
        clauses.append(f"{agent.title()} on {name} logs about it: {errors[0]}")
    clauses += _own_state(host, agent, members)

    lines = [stuck_hosts([(host.name, host)], as_target(cluster.target)).strip()]
    for name, errors in refusals.items():
        lines += [f"{agent.title()} on {name} logs about {host.name}:", *(f"    {error}" for error in errors)]
    may_be_slow = not refusals and outsider.seconds < _usual_seconds(cluster)
    return Explanation(clauses, "\n".join(lines), may_be_slow)


def _own_state(host: Host, agent: AgentName, members: Sequence[Host]) -> Iterator[str]:
    """Quote why its agent exits, or an error about a member. An agent without a cluster logs many others."""
    relevant = [one for one in last_messages(host, agent) if one.level == Level.FATAL or _mentions(one, members)]
    if errors := errors_in(relevant, _QUOTE_WIDTH):
        yield f"its {agent.title()} logs: {errors[0]}"
    with suppress(HostError):
        if host.unit_state(USER_DATA_UNIT).active == "activating":
            yield "its user data still runs"
            yield from describe(host)


def _errors_about(host: Host, member: Host, agent: AgentName) -> list[str]:
    """List the errors of a member about a host since its launch: an earlier host may have had its address."""
    launched = stamp_seconds(host.instance.launched)
    about_it = [one for one in last_messages(member, agent) if one.at >= launched and _mentions(one, [host])]
    return errors_in(about_it, _QUOTE_WIDTH)


def _mentions(message: Message, hosts: Sequence[Host]) -> bool:
    """Return whether a message has the id or an address of one of some hosts."""
    names = [name for host in hosts for name in (host.instance_id, *host.addresses)]
    return any(re.search(rf"(?<![\w.]){re.escape(name)}(?!\w)", message.text) for name in names)


def _usual_seconds(cluster: Cluster) -> float:
    """Return how long the slowest host of the deployment took, but at least the time for two attempts to join."""
    spans = [max(host.entered.values()) - min(host.entered.values()) for host in cluster.timeline if host.entered]
    return max([LASTING_SECONDS, *spans])
