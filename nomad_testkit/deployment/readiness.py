"""Wait from the first instance to a ready cluster, phase by phase; fail at once if it can no longer become ready."""

import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks import BootstrapExpectAgrees, Check, ConsulAgents, Leader, NodesReady, NotSplit, RaftPeers
from nomad_testkit.checks.diagnosis import diagnosis
from nomad_testkit.checks.per_agent import all_of, servers_of
from nomad_testkit.cluster.arrivals import UserDataGrace
from nomad_testkit.cluster.auto_join import AutoJoinWatch
from nomad_testkit.cluster.check import Verdict, brief, explained
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import LaunchFailures, group_names, named, why_terminated, with_names
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import HostWatch
from nomad_testkit.cluster.join_obstacles import JoinObstacles
from nomad_testkit.cluster.state import ask_within, joined_consul, ready_in_nomad
from nomad_testkit.cluster.stuck_hosts import own_error, stuck_hosts
from nomad_testkit.cluster.timeline import CONSUL_JOINED, NOMAD_READY, USER_DATA
from nomad_testkit.cluster.waiting_user_data import WaitingUserData
from nomad_testkit.deployment.boot import Boot
from nomad_testkit.deployment.keyring import HELD, await_key, hold_client
from nomad_testkit.deployment.strangers import strangers, withdraw
from nomad_testkit.errors import AgentApiError, BrokenError, Cause, WaitTimeout
from nomad_testkit.examples.roles import Roles
from nomad_testkit.interrupts import deferred
from nomad_testkit.provision.base import Provisioner
from nomad_testkit.targets.aws.errors import AWS_ERRORS, probe_aws
from nomad_testkit.targets.base import Target, as_target, find_instances, is_real_account
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Broken, Ok, Pending, either, led_by, wait_until

HOSTS_UP, CONSUL_LEADER, NOMAD_LEADER, CLIENTS_READY = "hosts up", "Consul leader", "Nomad leader", "clients ready"
LEADERS: Mapping[AgentName, str] = {"consul": CONSUL_LEADER, "nomad": NOMAD_LEADER}
_ALIVE = ("pending", "running")
_PENDING_INTERVAL, _INSTANCES_INTERVAL = 1.5, 2.0
"""Seconds between polls of the instances until all are running, and after that, when few end. While hosts boot on this
machine, each poll takes processor time from them, and so does each check."""
_OTHERS_INTERVAL = 1.0
"""Seconds between the other checks of a phase while its first one waits."""
_AGENTS_INTERVAL = 1.0
"""Seconds between looks at the agents, and the resolution of their phases in the timeline."""
_STRANGERS_INTERVAL = 3.0
"""Seconds between looks for members of another cluster; autopilot makes a new server a voter after ten."""
_DISCOVERY_SECONDS = 30.0
"""Seconds for the inventory of all hosts; a host that takes longer is looked at when its agents are first needed."""


class Readiness:
    """Waits for one deployment; `timings` maps each phase to the seconds from the start of the boot to its end.

    `make` creates the host of each running instance, and `prepare` is called for it as soon as SSH works. The deadline
    is the boot's. A run that must be `alone` fails as soon as an agent sees a member that is not the run's.
    """

    def __init__(
        self,
        provisioner: Provisioner,
        boot: Boot,
        roles: Roles,
        make: Callable[[Instance], Host],
        prepare: Callable[[Host], None] | None = None,
        *,
        alone: bool = False,
    ) -> None:
        target, run_id, self._machines = as_target(provisioner.source), provisioner.run.run_id, provisioner.machines
        self.target, self.run_id, self.boot, self.deadline = target, run_id, boot, boot.deadline
        self.watch = HostWatch(boot.deadline, prepare, lambda host: target.console(host.instance))
        self.roles, self._make = roles, make
        self.launches = LaunchFailures(target.client, run_id, boot.deadline.clock)
        self.timings: dict[str, float] = {}
        self._looked = 0.0
        self._found: list[Instance] = []
        self._hosts: list[Host] = []
        self._up: list[Host] = []
        self._over = threading.Event()
        # On AWS the servers have had their key for minutes when an apply ends.
        self._holds_clients = provisioner.runs_users_scripts and not is_real_account(target)
        self._held = ExitStack()
        self._others: Collection[str] = ()
        self._alone, self._asked = alone, float("-inf")

    def __enter__(self) -> Readiness:
        threading.Thread(target=self._watch_agents, name="watch agents", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._held.close()
        self.watch.stop()
        self._over.set()

    def assign(self, roles: Roles, others: Collection[str], sizes: Mapping[str, int] | None = None) -> None:
        """Set the roles and sizes of the groups; `others` are not part of the cluster, and are no longer looked at."""
        self.roles, self._others = roles, others
        self._hosts = [host for host in self._hosts if host.instance.group not in others]
        self._found = [instance for instance in self._found if instance.group not in others]
        self.boot.assign(roles, others)
        if sizes is not None:
            self.boot.expect(sizes)

    def await_hosts(self, expected: Mapping[str, int], limits: Mapping[str, float | None] | None = None) -> list[Host]:
        """Wait until SSH works on every host and return the hosts; `limits` are seconds by group.

        Raise BrokenError or WaitTimeout if a host does not come up.
        """
        hosts: dict[str, Host] = {}
        self.boot.expect(expected)

        def probe() -> Ok[list[Host]] | Pending | Broken:
            running = len(hosts) >= max(sum(expected.values()), len(self._found))
            if (ended := self._look(all_running=running)) is not None:
                return ended
            found = self._found
            for instance in found:
                if instance.state == "running" and instance.instance_id not in hosts:
                    hosts[instance.instance_id] = self._make(instance)
                    self.watch.add(hosts[instance.instance_id])
            self._hosts = list(hosts.values())
            up = [host for host in hosts.values() if self.watch.is_up(host)]
            for host in up:
                if host not in self._up:
                    self._up.append(host)
                    if self._holds_clients:
                        hold_client(host, self._held)
                    self.boot.enter(host.instance_id, USER_DATA)
            counts = {group: sum(host.instance.group == group for host in up) for group in expected}
            if counts == dict(expected) and len(up) == len(found):
                return Ok(sorted(up, key=lambda host: (host.instance.group, host.instance_id)))
            seen = ", ".join(f"{counts[group]} of {expected[group]} {group}" for group in expected) + " are up"
            for group, seconds in (limits or {}).items():
                if seconds is not None and counts[group] < expected[group] and self.boot.elapsed() > seconds:
                    why = self.launches.why([group], now=True)
                    reason = f"{seen} after {seconds:g} s, the wait_for_capacity_timeout of {group}{why}"
                    return Broken(reason, Cause("no-capacity", group))
            launched = Counter(instance.group for instance in found)
            return Pending(seen + self.launches.why([group for group in expected if launched[group] < expected[group]]))

        return self.phase(HOSTS_UP, probe)

    def await_agents(self, cluster: Cluster) -> None:
        """Wait until all servers agree on a leader of each agent, and every client is ready.

        The agents' services in Consul may still be critical: their checks first run up to 10 s later.

        Raise BrokenError or WaitTimeout if the cluster does not become ready.
        """
        if self._holds_clients and set(cluster.roles.nomad_clients) - set(cluster.roles.nomad_servers):
            substitutions.record([HELD])
        for agent in cluster.agents:
            # The last two fail at once if the servers can never agree on a leader.
            self._await(LEADERS[agent], cluster, Leader((agent,)), NotSplit((agent,)), BootstrapExpectAgrees((agent,)))
        with self._held:
            if self._holds_clients and "nomad" in cluster.agents:
                await_key(cluster)
        peers = [RaftPeers(len(servers_of(cluster, agent)), (agent,)) for agent in cluster.agents]
        clients = NodesReady(len(cluster.nomad_clients)) if "nomad" in cluster.agents else ConsulAgents()
        self._await(CLIENTS_READY, cluster, clients, Leader(), *peers)
        self.boot.all_ready()
        # The run stores the agents, so that one that stops stays known.
        ask_within(_DISCOVERY_SECONDS, {host.instance_id: host.discover for host in cluster.hosts})

    def _await(self, phase: str, cluster: Cluster, first: Check[Any], *others: Check[Any]) -> None:
        """Wait for all checks; while the first one waits, make the others only once a second and at the deadline."""
        looked = self.deadline.clock()
        grace, obstacles = UserDataGrace(), JoinObstacles(cluster, phase, self.deadline.clock)

        def probe() -> Verdict:
            nonlocal looked
            verdict, moment = first.verdict(cluster), self.deadline.clock()
            soon = moment - looked < _OTHERS_INTERVAL and not self.deadline.passed
            if isinstance(verdict, Pending) and soon:
                return verdict
            looked = moment
            combined = all_of([verdict, *(check.verdict(cluster) for check in others)])
            return obstacles.applied_to(grace.applied_to(combined, cluster.hosts), self._late(cluster.hosts))

        self.phase(phase, probe, lambda: diagnosis(cluster) + explained(cluster))

    def _merged(self, *, now: bool) -> Broken | None:
        """If the agents see other hosts, take them out of that cluster and say so."""
        if not self._alone or not (now or self.deadline.clock() - self._asked >= _STRANGERS_INTERVAL):
            return None
        hosts = [host for host in self._up if host.instance.group not in self._others]
        others, self._asked = strangers(hosts, self.target.client("ec2"), self.run_id), self.deadline.clock()
        if not others:
            return None
        with deferred(partial(self.boot.waits, "its agents to leave"), "leaving the other cluster first"):
            failures = "".join(f"\n{line}" for line in withdraw(hosts))
        remedy = "check the members of that cluster, and give this one its own auto-join tag"
        return Broken(
            f"its agents have joined hosts that are not this run's: {', '.join(others)}. They were stopped one at a "
            f"time; {remedy}{failures}",
            Cause("joined-another-cluster", remedy=remedy),
        )

    def phase[T](
        self, name: str, probe: Callable[[], Ok[T] | Pending | Broken], explain: Callable[[], str] = lambda: ""
    ) -> T:
        """Wait for a probe while no host fails. Raise BrokenError or WaitTimeout, with the logs of the stuck hosts."""
        user_data = WaitingUserData(self.deadline.clock)
        auto_join = AutoJoinWatch(self.target, self.deadline.clock)

        def look() -> Ok[T] | Pending | Broken:
            broken = self.watch.broken
            if broken is None and name != HOSTS_UP:
                broken = self._look()
            answer = probe() if broken is None else broken
            # A merger is the cause of whatever else has failed.
            return either(self._merged(now=not isinstance(answer, Pending)), answer)

        def guarded() -> Ok[T] | Pending | Broken:
            answer = probe_aws(look)
            if not isinstance(answer, Pending):
                return answer
            names = self._names()
            late = self._late_ones(names)
            user_data.look(late, now=self.deadline.passed)
            if name != HOSTS_UP:  # until then, the instances with the tag may not exist yet
                auto_join.look([host for _, host in late], self._hosts, now=self.deadline.passed)
            seen = with_names(_with_clause(led_by(auto_join.seen, answer).seen, user_data.seen), names)
            self.boot.waits(name, seen)
            return replace(answer, seen=seen)

        self.boot.waits(name)
        try:
            value = wait_until(name, guarded, deadline=self.deadline, where=f"run {self.run_id}")
        except (WaitTimeout, BrokenError) as error:
            self._held.close()  # the diagnosis queries the clients
            names = self._names()
            for host in self._hosts:
                host.rename(names[host.instance_id])  # for the evidence
            # A Broken result already says where and why.
            stuck = stuck_hosts(self._stuck(names), self.target) if self.watch.broken is None else ""
            explained_error = type(error)(with_names(f"{error}{explain()}{stuck}", names))
            explained_error.causes = named(error.causes, names)
            explained_error.cause = with_names(brief(error.cause), names)
            if _has_timed_out(error) and not user_data.seen and (words := own_error(self._late_ones(names))):
                explained_error.cause += f"; {words}"
            raise explained_error from None
        self.timings[name] = self.boot.ended(name)
        return value

    def _watch_agents(self) -> None:
        """Tell the boot which hosts have joined Consul and are ready in Nomad, as one server of each sees them.

        This only informs: the checks, which ask every server, decide whether the cluster is ready. A thread makes two
        or three small requests a second, to one server, so that watching does not slow the boot.
        """
        unanswered = 0
        while not self._over.wait(_AGENTS_INTERVAL):
            for phase, groups, ask in (
                (CONSUL_JOINED, self.roles.consul_servers, joined_consul),
                (NOMAD_READY, self.roles.nomad_servers, ready_in_nomad),
            ):
                servers = [host for host in self._up if host.instance.group in groups]
                if servers and self.boot.lacks(phase):
                    try:
                        # Rotate until one answers: the first may be the one that never comes up.
                        self.boot.enter_by_address(list(ask(servers[unanswered % len(servers)])), phase)
                    except AgentApiError:
                        unanswered += 1

    def _late(self, hosts: Iterable[Host]) -> list[Host]:
        ready = {row.host.instance_id for row in self.boot.view().rows if row.ready}
        return [host for host in hosts if host.instance_id not in ready]

    def _names(self) -> dict[str, str]:
        return group_names([(row.host.instance_id, row.host.group) for row in self.boot.view().rows])

    def _late_ones(self, names: Mapping[str, str]) -> list[tuple[str, Host]]:
        members = [host for host in self._up if host.instance.group not in self._others]
        return [(names.get(host.instance_id, host.instance.group), host) for host in self._late(members)]

    def _stuck(self, names: Mapping[str, str]) -> list[tuple[str, Host]]:
        """List the hosts that are not ready, with their names; all hosts if every one is ready."""
        waiting = self._late(self._hosts) or self._hosts
        return [(names.get(host.instance_id, host.instance.group), host) for host in waiting]

    def _look(self, *, all_running: bool = True) -> Broken | None:
        """Poll the instances, unless the last poll was a moment ago."""
        interval = _INSTANCES_INTERVAL * self.watch.slowdown() if all_running else _PENDING_INTERVAL
        moment = self.deadline.clock()
        if moment - self._looked >= interval:
            self._looked = moment
            self._found = [instance for instance in self._machines() if instance.group not in self._others]
            self.boot.see(self._found)
        ended = [instance for instance in self._found if instance.state not in _ALIVE]
        if not ended:
            return None
        causes = tuple(Cause("host-ended", host=instance.instance_id) for instance in ended)
        reasons, consoles = zip(*(_describe_end(self.target, self.run_id, one) for one in ended), strict=True)
        return Broken("\n".join([*reasons, *filter(None, consoles)]), causes)


def _with_clause(seen: str, clause: str) -> str:
    """Add a clause to the first line of a text; further lines quote logs."""
    if not clause:
        return seen
    return "\n".join([f"{brief(seen)}; {clause}", *seen.strip().splitlines()[1:]])


def _has_timed_out(error: WaitTimeout | BrokenError) -> bool:
    """Return whether an error only says what is missing, and not why."""
    return isinstance(error, WaitTimeout) or any(cause.kind == "timeout" for cause in error.causes)


def _describe_end(target: Target, run_id: str, instance: Instance) -> tuple[str, str]:
    """Return why an instance has ended, and the end of its console."""
    try:
        described = find_instances(target.client("ec2"), ids=[instance.instance_id])[instance.instance_id]
    except (*AWS_ERRORS, KeyError):  # AWS forgets terminated instances
        described = {}
    reason = (
        why_terminated(target.client, run_id, instance.instance_id)  # to EC2, a group is just another user
        or described.get("StateReason", {}).get("Message")
        or described.get("StateTransitionReason")
        or "AWS gave no reason"
    )
    said = f"instance {instance.instance_id} of {instance.group} is {instance.state}: {reason}"
    try:
        console = target.console(instance)[-1500:].strip()
    except AWS_ERRORS:
        console = ""
    return said, console and f"the console of {instance.instance_id} ends with:\n{console}\n"
