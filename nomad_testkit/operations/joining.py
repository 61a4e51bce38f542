"""Wait until new hosts have joined a running cluster; fail at once if they no longer can."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AgentName, healthy_drivers
from nomad_testkit.checks import Check, ClusterView, Verdict, ask_every
from nomad_testkit.checks.per_agent import agents_of, all_of, servers_of
from nomad_testkit.cluster.arrivals import UserDataGrace, without_ssh
from nomad_testkit.cluster.auto_join import AutoJoinWatch
from nomad_testkit.cluster.check import explained, verdicts
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.delivery import deliver
from nomad_testkit.cluster.groups import named
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import HostWatch
from nomad_testkit.cluster.join_obstacles import JoinObstacles
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.steps import note_hosts
from nomad_testkit.cluster.stuck_hosts import stuck_hosts
from nomad_testkit.cluster.timeline import HostTimeline
from nomad_testkit.errors import BrokenError, Cause, DeployError, WaitTimeout
from nomad_testkit.operations.equipment import equipped
from nomad_testkit.operations.health import server_checks
from nomad_testkit.targets.aws.errors import probe_aws
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Deadline, Ok, Pending, led_by, wait_until

DRIVER_MISSING = "driver-missing"
"""The kind of cause if a new client is ready, but without a driver that jobs use."""
_INTERVAL = 0.5


@dataclass(frozen=True, slots=True)
class Membership:
    """What the servers know of a host."""

    host: str
    absent: tuple[str, ...]
    """The agents whose gossip should have it as an alive member, and does not."""
    node: Mapping[str, Any] | None
    """Its Nomad client; empty if Nomad does not list it, None if it need not have one."""


@dataclass(frozen=True)
class HostsJoined(Check[tuple[Membership, ...]]):
    """Hosts are alive in gossip, and their Nomad clients are ready, whatever their versions are."""

    hosts: tuple[Host, ...]
    drivers: tuple[str, ...] = ()
    """The task drivers that have to be healthy on each client."""

    @property
    def wanted(self) -> str:
        return f"{', '.join(host.name for host in self.hosts)} alive in gossip and ready in Nomad"

    def observe(self, cluster: ClusterView) -> tuple[Membership, ...]:
        """Ask a server of each agent, if possible not one of these hosts, for its members and for Nomad's nodes."""
        agents = agents_of(cluster)
        if not agents:
            return ()
        index = HostIndex.of(cluster)
        alive = {agent: self._alive(cluster, index, agent) for agent in agents}
        nodes: Mapping[str, Mapping[str, Any]] = {}
        if "nomad" in agents:
            nodes = index.current(self._witnesses(cluster, "nomad")[0].nomad.nodes(stale=True))
        observed = []
        for host in self.hosts:
            absent = [agent for agent in _gossiping(cluster, host) if host.instance_id not in alive[agent]]
            node = nodes.get(host.instance_id, {}) if host in cluster.nomad_clients else None
            observed.append(Membership(str(host), tuple(absent), node))
        return tuple(observed)

    def _witnesses(self, cluster: ClusterView, agent: AgentName) -> list[Host]:
        """List the servers of an agent. These hosts come last: a server that has not joined still lists itself."""
        return sorted(servers_of(cluster, agent), key=lambda server: server in self.hosts)

    def _alive(self, cluster: ClusterView, index: HostIndex, agent: AgentName) -> set[str]:
        """Return the instance ids of the alive members in an agent's gossip."""
        answers = ask_every(self._witnesses(cluster, agent)[:1], lambda server: server.api(agent).members())
        members = index.current(answers[0].value)
        return {instance_id for instance_id, member in members.items() if Listed.of(member).live}

    def judge(self, observed: tuple[Membership, ...]) -> Verdict:
        wrong = [f"{one.host} {why}" for one in observed if (why := self._obstacle(one))]
        if not wrong:
            return Ok(f"{len(observed)} hosts have joined")
        missing = sorted({name for one in observed for name in self._missing_drivers(one)})
        return Pending("; ".join(wrong), tuple(Cause(DRIVER_MISSING, name) for name in missing))

    def _missing_drivers(self, one: Membership) -> list[str]:
        if not one.node or one.node.get("Status") != "ready":
            return []
        return [name for name in self.drivers if name not in healthy_drivers(one.node)]

    def _obstacle(self, one: Membership) -> str:
        if one.absent:
            return f"is not an alive member of {' or '.join(map(str.title, one.absent))}"
        if one.node is None:
            return ""
        if one.node.get("Status") != "ready":
            return f"is {one.node.get('Status', 'not registered')} in Nomad"
        if missing := self._missing_drivers(one):
            return f"has no healthy driver {', '.join(missing)}, which jobs on the old hosts use"
        return ""


def _gossiping(cluster: ClusterView, host: Host) -> list[AgentName]:
    """List the agents in whose gossip a host takes part; Nomad's clients do not gossip."""
    return [agent for agent in agents_of(cluster) if agent == "consul" or host in cluster.nomad_servers]


def seconds_to_boot(timeline: Sequence[HostTimeline]) -> float:
    """Return twice the time of a deployment's slowest host: user data that installs packages may take minutes.

    >>> seconds_to_boot([HostTimeline("i-1", "clients", "", "", {"booting": 40.0, "Nomad ready": 240.0})])
    400.0
    """
    spans = [max(host.entered.values()) - min(host.entered.values()) for host in timeline if host.entered]
    return 2 * max(spans, default=0.0)


class Joining:
    """New hosts on their way into a cluster. They get the run's secrets, and are watched until `close`."""

    def __init__(
        self, cluster: Cluster, deadline: Deadline, drivers: Collection[str], *, slowness: float = 1.0
    ) -> None:
        self._cluster = cluster
        self._deadline = deadline
        self._drivers = tuple(sorted(drivers))
        self.hosts: list[Host] = []
        self._grace = UserDataGrace()
        self._slowness = slowness
        target = as_target(cluster.target)
        prepare = None
        if cluster.secrets and cluster.secrets.for_hosts:
            prepare = partial(deliver, cluster.secrets, cluster.roles, deadline)
        self._watch = HostWatch(deadline, prepare, lambda host: target.console(host.instance), slowness)

    def add(self, host: Host) -> None:
        """Watch a host that has begun to run."""
        self.hosts.append(host)
        self._watch.add(host)
        note_hosts(self._cluster)

    def verdict(self) -> Verdict:
        """Return Ok once the hosts have joined with their drivers, and all servers are healthy voters."""
        if down := [host for host in self.hosts if not self._watch.is_up(host)]:
            return without_ssh(down)
        return self._grace.applied_to(self._agents_verdict(), self.hosts)

    def _agents_verdict(self) -> Verdict:
        joined = all_of([HostsJoined(tuple(self.hosts), self._drivers).verdict(self._cluster)])
        if not isinstance(joined, Ok):
            return joined
        equipment = equipped(self._cluster)
        if isinstance(equipment, Pending):
            return equipment
        return all_of(verdicts(self._cluster, server_checks(self._cluster)))

    def wait(self, what: str, probe: Callable[[], Verdict], *, interval: float = _INTERVAL) -> None:
        """Wait until `probe` returns Ok, but not once a host has failed. Raises DeployError with the cause."""
        obstacles = JoinObstacles(self._cluster, what, lambda: self._deadline.clock() / self._slowness)
        auto_join = AutoJoinWatch(as_target(self._cluster.target), self._deadline.clock)

        def look() -> Verdict:
            up = [host for host in self.hosts if self._watch.is_up(host)]
            if (broken := self._watch.broken) is not None:
                return broken
            verdict = obstacles.applied_to(probe_aws(probe), up)
            if not isinstance(verdict, Pending):
                return verdict
            auto_join.look(up, self._cluster.hosts)
            return led_by(auto_join.seen, verdict)

        try:
            wait_until(what, look, deadline=self._deadline, interval=interval)
        except (BrokenError, WaitTimeout) as error:
            logs = ""
            if self.hosts and self._watch.broken is None:  # a host that has failed has told why
                logs = stuck_hosts([(host.name, host) for host in self.hosts], as_target(self._cluster.target))
            causes = named(error.causes, {host.instance_id: host.name for host in self.hosts})
            raise DeployError(f"{error.seen}{logs}{explained(self._cluster)}").with_causes(causes) from None

    def close(self) -> None:
        """Stop watching."""
        self._watch.stop()
