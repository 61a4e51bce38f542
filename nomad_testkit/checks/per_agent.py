"""The base of checks that look at Consul's and at Nomad's servers in the same way."""

from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.cluster.check import (
    Answer,
    Check,
    ClusterView,
    HostRef,
    NotLookedAt,
    Verdict,
    observed_or_not,
    seen_in,
)
from nomad_testkit.cluster.host import Host
from nomad_testkit.wait import Broken, Ok, Pending, causes_in


def servers_of(cluster: ClusterView, agent: AgentName) -> Sequence[Host]:
    """List the hosts that run servers of an agent."""
    return cluster.consul_servers if agent == "consul" else cluster.nomad_servers


def hosts_of(cluster: ClusterView, agent: AgentName) -> Sequence[Host]:
    """List the hosts that run an agent, as a server or a client."""
    return cluster.hosts if agent == "consul" else list(dict.fromkeys([*cluster.nomad_servers, *cluster.nomad_clients]))


def every_agent(cluster: ClusterView) -> list[tuple[Host, AgentName]]:
    """List each agent of a cluster with its host."""
    return [(host, agent) for agent in cluster.agents for host in hosts_of(cluster, agent)]


def own_hosts(cluster: ClusterView) -> Sequence[Host]:
    """Return the hosts that a check may log in to; see `Cluster.own_hosts`."""
    return getattr(cluster, "own_hosts", cluster.hosts)


def relied_on(cluster: ClusterView) -> Sequence[Host]:
    """Return the hosts whose health is the cluster's: all but those of other teams, which only share its Consul."""
    own = {*own_hosts(cluster), *cluster.consul_servers}
    return [host for host in cluster.hosts if host in own]


def is_sized(cluster: ClusterView, role: str) -> bool:
    """Return whether the example or the user gave the number of hosts of a role, such as ``nomad_clients``."""
    return role not in getattr(cluster, "unsized_roles", ())


def agents_of(cluster: ClusterView) -> tuple[AgentName, ...]:
    """Return the agents that a cluster has: both, if a user's own view does not say it."""
    return getattr(cluster, "agents", AGENTS)


def all_of(verdicts: Sequence[Verdict | NotLookedAt]) -> Verdict:
    """Combine the verdicts on several parts into the worst of them: Broken, then Pending, then Ok.

    It is Ok only if there are parts, and all of them are.
    """
    if not verdicts:
        return Pending("nothing was looked at")
    broken = [verdict for verdict in verdicts if isinstance(verdict, Broken)]
    if broken:
        return Broken("; ".join(map(seen_in, broken)), causes_in(broken))
    pending = [verdict for verdict in verdicts if isinstance(verdict, Pending)]
    if all(isinstance(verdict, Ok) for verdict in verdicts):
        return Ok("; ".join(map(seen_in, verdicts)))
    return Pending("; ".join(map(seen_in, pending or verdicts)), causes_in(pending))


@dataclass(frozen=True, slots=True)
class AgentView[T]:
    """What each server of one agent answers, and the hosts that its answer should name."""

    agent: AgentName
    answers: tuple[Answer[T], ...]
    expected: tuple[HostRef, ...] = ()
    non_voters: frozenset[str] = frozenset()
    """The names of the servers that need no vote."""


class PerAgentCheck[ViewT](Check[tuple[ViewT, ...]]):
    """An expectation that each of the `agents` has to meet, if the cluster's example has this agent."""

    agents: tuple[AgentName, ...] = AGENTS

    @property
    def required_agents(self) -> tuple[AgentName, ...]:
        return self.agents if len(self.agents) == 1 else ()

    @abstractmethod
    def observe_one(self, cluster: ClusterView, agent: AgentName) -> ViewT:
        """Ask every server of one agent."""

    @abstractmethod
    def judge_one(self, view: ViewT) -> Verdict:
        """Decide about one agent."""

    def observe(self, cluster: ClusterView) -> tuple[ViewT, ...]:
        return tuple(self.observe_one(cluster, agent) for agent in self.agents if agent in agents_of(cluster))

    def judge(self, observed: tuple[ViewT, ...]) -> Verdict:
        return all_of([self.judge_one(view) for view in observed])

    def _look(self, cluster: ClusterView) -> Verdict | NotLookedAt:
        verdict = super()._look(cluster)
        if not isinstance(verdict, NotLookedAt):
            return verdict
        # The other agent may still show a failure.
        asked = [partial(self.observe_one, cluster, agent) for agent in self.agents if agent in agents_of(cluster)]
        views = [observed_or_not(ask) for ask in asked]
        seen = tuple(view for view in views if not isinstance(view, NotLookedAt))
        if seen and not isinstance(of_other := self.judge(seen), Ok):
            return of_other
        return verdict


def every_server(cluster: ClusterView, agents: Sequence[AgentName]) -> list[tuple[Host, AgentName]]:
    """List each server of some agents with its host."""
    return [(host, agent) for agent in agents for host in servers_of(cluster, agent)]


def in_agents(agents: Sequence[AgentName]) -> str:
    """Name agents at the end of a sentence.

    >>> in_agents(("consul", "nomad"))
    'in Consul and in Nomad'
    """
    return " and ".join(f"in {agent.capitalize()}" for agent in agents)
