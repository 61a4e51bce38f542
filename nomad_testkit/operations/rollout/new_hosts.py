"""Wait until the hosts that a group has launched are healthy; fail at once if they can no longer become so."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AgentName, healthy_drivers
from nomad_testkit.checks import Check, ClusterView, Verdict, ask_every
from nomad_testkit.checks.per_agent import agents_of, all_of, servers_of
from nomad_testkit.cluster.check import explained, verdicts
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.delivery import deliver
from nomad_testkit.cluster.groups import LaunchFailures, named
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import HostWatch, is_configured
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.steps import note_hosts
from nomad_testkit.cluster.stuck_hosts import stuck_hosts
from nomad_testkit.cluster.timeline import HostTimeline
from nomad_testkit.errors import BrokenError, Cause, DeployError, WaitTimeout
from nomad_testkit.faults.scaling import LAUNCH_SECONDS, members, scaling_group
from nomad_testkit.operations.equipment import equipped
from nomad_testkit.operations.health import server_checks
from nomad_testkit.targets.aws.errors import probe_aws
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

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
        index, absent, nodes = HostIndex.of(cluster), {host: list[str]() for host in self.hosts}, dict[str, Any]()
        for agent in agents_of(cluster):
            server = sorted(servers_of(cluster, agent), key=self.hosts.__contains__)[:1]
            listed = index.current(ask_every(server, partial(_members, agent=agent))[0].value)
            for host in self.hosts if agent == "consul" else set(self.hosts) & set(cluster.nomad_servers):
                if host.instance_id not in listed or not Listed.of(listed[host.instance_id]).live:
                    absent[host].append(agent)
            if agent == "nomad":
                nodes = index.current(server[0].nomad.nodes(stale=True))
        return tuple(
            Membership(
                str(host),
                tuple(absent[host]),
                nodes.get(host.instance_id, {}) if host in cluster.nomad_clients else None,
            )
            for host in (self.hosts if agents_of(cluster) else ())
        )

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


def _members(server: Host, agent: AgentName) -> list[dict[str, Any]]:
    return server.api(agent).members()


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
        self._cluster, self._deadline, self._drivers = cluster, deadline, tuple(sorted(drivers))
        self.hosts: list[Host] = []
        secrets, target = cluster.secrets, as_target(cluster.target)
        prepare = partial(deliver, secrets, cluster.roles, deadline) if secrets and secrets.for_hosts else None
        self._watch = HostWatch(deadline, prepare, lambda host: target.console(host.instance), slowness)

    def add(self, host: Host) -> None:
        """Watch a host that has begun to run."""
        self.hosts.append(host)
        self._watch.add(host)
        note_hosts(self._cluster)

    def verdict(self) -> Verdict:
        """Return Ok once the hosts have joined with their drivers, and all servers are healthy voters."""
        if down := [str(host) for host in self.hosts if not self._watch.is_up(host)]:
            return Pending(f"SSH does not answer on {', '.join(down)}")
        verdict = all_of([HostsJoined(tuple(self.hosts), self._drivers).verdict(self._cluster)])
        if isinstance(verdict, Ok):
            lacking = equipped(self._cluster)
            if isinstance(lacking, Pending):
                return lacking
            verdict = all_of(verdicts(self._cluster, server_checks(self._cluster)))
        # An agent that is enabled in the image answers before the user data has restarted it with its role.
        if isinstance(verdict, Broken) and not all(map(is_configured, self.hosts)):
            return Pending(verdict.reason, verdict.cause)
        return verdict

    def wait(self, what: str, probe: Callable[[], Verdict], *, interval: float = _INTERVAL) -> None:
        """Wait until `probe` returns Ok, but not once a host has failed. Raises DeployError with the cause."""
        try:
            wait_until(what, lambda: self._watch.broken or probe_aws(probe), deadline=self._deadline, interval=interval)
        except (BrokenError, WaitTimeout) as error:
            # A host that has failed has told why.
            unexplained = [] if self._watch.broken else [(host.name, host) for host in self.hosts]
            logs = stuck_hosts(unexplained, as_target(self._cluster.target)) if unexplained else ""
            causes = named(error.causes, {host.instance_id: host.name for host in self.hosts})
            raise DeployError(f"{error.seen}{logs}{explained(self._cluster)}", causes=causes) from None

    def close(self) -> None:
        """Stop watching."""
        self._watch.stop()


class _Launches:
    """The members that an auto scaling group launches besides the `known` ones."""

    def __init__(self, cluster: Cluster, group: str, known: Collection[str], count: int, joining: Joining) -> None:
        self._cluster, self._group, self._known, self._count, self._joining = cluster, group, known, count, joining
        (self.name,) = {host.instance.group for host in cluster.hosts if host.instance_id in known}
        """The example's name of the group."""
        self._retries = Deadline.after(LAUNCH_SECONDS)  # AWS repeats a failed launch, such as in another zone
        self._failures = LaunchFailures(as_target(cluster.target).client, cluster.run_id, self._retries.clock)

    def probe(self) -> Verdict:
        """Return Ok once all of them run, have joined and are in service."""
        all_members = members(scaling_group(self._cluster, self._group))
        states = {one: state for one, state in all_members.items() if one not in self._known}
        if ended := [str(host) for host in self._joining.hosts if host.instance_id not in states]:
            return Broken(f"{self._group} has terminated {', '.join(ended)}", Cause("host-ended"))
        if len(self._joining.hosts) < self._count:
            return self._find_hosts(states)
        verdict = self._joining.verdict()
        waiting = [f"{one} is {state} in {self._group}" for one, state in states.items() if state != "InService"]
        if isinstance(verdict, Ok) and waiting:
            return Pending(", ".join(waiting))
        return verdict

    def _find_hosts(self, states: Mapping[str, str]) -> Pending | Broken:
        """Add the members that have begun to run, and tell why others do not."""
        cluster, joining = self._cluster, self._joining
        cluster.refresh()
        for host in cluster.hosts:
            if host.instance_id in states and host not in joining.hosts:
                joining.add(host)
        for instance in cluster.stopped:
            if instance.instance_id in states and instance.state != "pending":
                console = as_target(cluster.target).console(instance)[-1500:].strip()
                reason = f"{instance.instance_id} is {instance.state}; its console ends with:\n{console}"
                return Broken(reason, Cause("host-ended", host=instance.instance_id))
        why = self._failures.why([self.name]) if len(states) < self._count else ""
        seen = f"{len(joining.hosts)} of {self._count} new hosts run{why}"
        if why and self._retries.passed:
            return Broken(seen, Cause("no-capacity", self.name))
        return Pending(seen)


def await_new_hosts(
    cluster: Cluster, group: str, known: Collection[str], count: int, *, drivers: Collection[str], within: float
) -> list[Host]:
    """Wait for `count` members of an auto scaling group besides the `known` ones, and return their hosts.

    They have to be in service and to have joined, and all servers have to be healthy voters. Raises DeployError with
    the cause. They get `within` seconds, or more if the cluster's first hosts needed that.
    """
    deadline = Deadline.after(max(within, seconds_to_boot(cluster.timeline)))
    with closing(Joining(cluster, deadline, drivers)) as joining:
        launches = _Launches(cluster, group, known, count, joining)
        joining.wait(f"healthy new {launches.name}", launches.probe)
    return joining.hosts
