"""The versions of the agents that run on the hosts."""

from dataclasses import dataclass

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.per_agent import hosts_of
from nomad_testkit.cluster.check import Answer, Check, ClusterView, Verdict, ask_every
from nomad_testkit.cluster.host import Host
from nomad_testkit.wait import Ok, Pending


@dataclass(frozen=True)
class RunsVersion(Check[tuple[Answer[str], ...]]):
    """An agent reports one version on some hosts, or on all that run it.

    >>> require(cluster, RunsVersion("consul", "1.14.0"))  # doctest: +SKIP
    """

    agent: AgentName
    version: str
    hosts: tuple[Host, ...] = ()
    """By default all that run the agent."""

    @property
    def required_agents(self) -> tuple[AgentName, ...]:
        return (self.agent,)

    @property
    def wanted(self) -> str:
        where = ", ".join(host.instance_id for host in self.hosts) or "every host"
        return f"{self.agent} {self.version} on {where}"

    def observe(self, cluster: ClusterView) -> tuple[Answer[str], ...]:
        """Ask each agent (GET /v1/agent/self)."""
        return ask_every(self.hosts or hosts_of(cluster, self.agent), lambda host: host.api(self.agent).version())

    def judge(self, observed: tuple[Answer[str], ...]) -> Verdict:
        """Compare the versions; any other is Pending, since an upgrade may be under way."""
        others = [f"{answer.value} on {answer.host}" for answer in observed if answer.value != self.version]
        if others or not observed:
            return Pending(f"{self.agent}: {', '.join(others) or 'no host'}")
        return Ok(f"{self.agent} {self.version} on {len(observed)} hosts")
