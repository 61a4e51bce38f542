"""One step of a rollout: a group launches new hosts, and then terminates as many old ones."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import quote

from nomad_testkit.agents.agent import AgentName, serf_status
from nomad_testkit.checks import AllocationsRunning, Verdict
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.checks.scheduling import JobView
from nomad_testkit.checks.units import STEADY_SECONDS
from nomad_testkit.cluster.check import seen_in, verdicts
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.cluster.responses import agents_on
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import AgentApiError, CheckFailed, DeployError, HostError, WaitTimeout
from nomad_testkit.faults.changes import keep_ineligible, make_eligible
from nomad_testkit.faults.instances import suspend
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.faults.scaling import await_termination, members, restore_size, scale_in, scaling_group
from nomad_testkit.jobs.job import Job
from nomad_testkit.operations.drain import drain_nodes, node_ids_of, running_on
from nomad_testkit.operations.health import await_leader, server_checks
from nomad_testkit.operations.joining import DRIVER_MISSING
from nomad_testkit.operations.rollout.balancing import Handover
from nomad_testkit.operations.rollout.blame import blame
from nomad_testkit.operations.rollout.gossip import Gossip
from nomad_testkit.operations.rollout.new_hosts import await_new_hosts
from nomad_testkit.operations.rollout.zones import launch_successors
from nomad_testkit.operations.upgrades import warn_of_skipped_versions
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, pending_on, wait_until

UNDO_DRAIN_SECONDS = 30.0
"""The deadline of the drain of new hosts that are given up; someone who has pressed Ctrl-C waits for it."""
_DISCOVERY_SECONDS = 30.0


def in_order(cluster: Cluster, hosts: Iterable[Host]) -> list[Host]:
    """Sort hosts for their replacement: the leaders last, and before that the fullest zones first."""
    leaders = Counter(await_leader(cluster, agent) for agent in cluster.agents)
    zones = Counter((host.instance.group, host.instance.availability_zone) for host in cluster.hosts)
    return sorted(hosts, key=lambda host: (leaders[host], -zones[host.instance.group, host.instance.availability_zone]))


def running_jobs(cluster: Cluster, specs: Iterable[Mapping[str, Any]]) -> list[AllocationsRunning]:
    """Return a check for each of some jobs that has all its allocations running now, in whichever version."""
    jobs = {(spec.get("Namespace"), spec["ID"]): {**spec, "JobModifyIndex": 0} for spec in specs}
    # A rollout has its own proof of jobs, which knows how often each has crashed before.
    checks = [AllocationsRunning(Job(cluster.nomad, spec, may_crash=True)) for spec in jobs.values()]
    return [check for check in checks if isinstance(check.verdict(cluster), Ok)]


@dataclass(frozen=True)
class Replacer:
    """Replaces hosts of a cluster; times are in seconds."""

    cluster: Cluster
    drain: bool
    within: float
    between: Callable[[Host], None]

    def replace(self, group: str, candidates: Sequence[Host], count: int) -> list[Host]:
        """Replace `count` of some hosts of an auto scaling group, and return the replaced ones.

        After a failure or an interrupt the group has its former size, and its old hosts unless they were terminated.
        """
        cluster, facts = self.cluster, scaling_group(self.cluster, group)
        known, desired, largest = list(members(facts)), facts["DesiredCapacity"], facts["MaxSize"]
        gossip = Gossip(cluster, candidates, self.within)
        gossip.before_launch()
        old = in_order(cluster, candidates)[:count]
        allocations = {host: running_on(cluster, node) for host, node in self._nodes(candidates).items()}
        of_group = [alloc for own in allocations.values() for alloc in own]
        leaving = [alloc for host in old for alloc in allocations.get(host, ())]
        self._await_deployments(leaving)
        system = running_jobs(cluster, [alloc["Job"] for alloc in leaving if alloc["Job"]["Type"] == "system"])
        handover = Handover.observe(cluster, facts, old)
        with Repairs() as repairs:
            suspend(cluster, group, ["AZRebalance"], repairs)
            sizes = {"desired": desired, "largest": largest}
            repairs.plan(f"restore the size of {group}", restore_size, cluster, [], group=group, known=known, **sizes)
            with step(cluster, f"launch {count} of {candidates[0].instance.group}"):
                launch_successors(cluster, facts, old)
                new = self._await_new_hosts(group, known, count, of_group)
            _warn_of_versions(cluster, old[0], new[:1])

            def drain_surplus() -> None:
                # `restore_size` terminates the new hosts then, and jobs may have moved there.
                if scaling_group(cluster, group)["DesiredCapacity"] == desired + count:
                    handover.give_up(new, UNDO_DRAIN_SECONDS)
                    drain_nodes(cluster, self._nodes(new), deadline=UNDO_DRAIN_SECONDS)

            repairs.add("drain the new hosts", drain_surplus)
            gossip.before_termination()
            cluster.require(*server_checks(cluster), within=self.within)  # one may have failed meanwhile
            self._require(f"wait for the system jobs on {', '.join(map(str, new))}", system)
            handover.await_system_jobs(leaving, self.within)
            if self.drain and self._nodes(old):
                handover.leave(repairs)
                self._move_jobs(group, old, repairs)
                handover.await_all(self.within)
            # Only now: a drain takes about as long.
            self._require("wait for the system jobs to keep running", [KeepsRunning(one.job) for one in system])
            how = "" if self.drain or not self._nodes(old) else " without a drain"
            with step(cluster, f"terminate {', '.join(map(str, old))}{how}", *old):
                for host in old:
                    scale_in(cluster, host.instance_id)
                await_termination(cluster, group, [host.instance_id for host in old])
                self.settle()
        # The run stores the agents, so that one that stops stays known.
        ask_within(_DISCOVERY_SECONDS, {host.instance_id: host.discover for host in new})
        for host in old:
            self.between(host)
        return old

    @contextmanager
    def in_place(self, host: Host) -> Iterator[None]:
        """Drain a host that the block terminates before it launches a successor, and then wait for its jobs."""
        Gossip(self.cluster, [host], self.within).await_removal()
        nodes = self._nodes([host])
        leaving = [alloc for node in nodes.values() for alloc in running_on(self.cluster, node)]
        self._await_deployments(leaving)
        jobs = running_jobs(
            self.cluster, [one["Job"] for one in leaving if one["Job"]["Type"] in ("service", "system")]
        )
        drain_nodes(self.cluster, nodes, deadline=self.within)
        yield
        self._require(f"wait for the jobs of {host}", jobs)

    def _await_new_hosts(
        self, group: str, known: Sequence[str], count: int, allocations: Sequence[Mapping[str, Any]]
    ) -> list[Host]:
        """Wait for new hosts that have the drivers of some allocations."""
        drivers = {driver for alloc in allocations for driver in _drivers(alloc)}
        try:
            return await_new_hosts(self.cluster, group, known, count, drivers=drivers, within=self.within)
        except DeployError as error:
            missing = {cause.subject for cause in error.causes if cause.kind == DRIVER_MISSING}
            reasons = {
                (alloc["Namespace"], alloc["JobID"]): f"a new host has no healthy driver {driver}"
                for alloc in allocations
                for driver in missing.intersection(_drivers(alloc))
            }
            blame(error, reasons)
            raise

    def settle(self) -> None:
        """Wait until the servers that run, and no others, are healthy peers. Raises CheckFailed and WaitTimeout."""
        self.cluster.refresh()
        for agent in self.cluster.agents:
            probe = partial(_remove_dead_servers, self.cluster, agent)
            wait_until(f"{agent} to remove terminated servers", probe, deadline=Deadline.after(self.within))
        self.cluster.require(*server_checks(self.cluster), within=self.within)

    def _await_deployments(self, allocations: Iterable[Mapping[str, Any]]) -> None:
        """Let some allocations' deployments end: Nomad fails one if an allocation is drained before it is healthy."""
        jobs = {(alloc["Namespace"], alloc["JobID"]) for alloc in allocations if alloc.get("DeploymentID")}

        def probe() -> Ok[None] | Pending:
            for namespace, job in jobs:
                for one in once_started(partial(self.cluster.nomad.in_namespace(namespace).job_deployments, job)):
                    if one["Status"] == "running" and "manual promotion" not in one["StatusDescription"]:
                        return Pending(job)
            return Ok(None)

        if isinstance(waits := probe(), Pending):
            with step(self.cluster, f"wait for the deployment of {waits.seen}"), suppress(WaitTimeout):
                wait_until("the deployments", probe, deadline=Deadline.after(self.within), interval=0.5)

    def _nodes(self, hosts: Sequence[Host]) -> dict[Host, str]:
        clients = [host for host in hosts if host in self.cluster.nomad_clients]
        ids = once_started(lambda: node_ids_of(self.cluster, clients)) if clients else []
        return dict(zip(clients, ids, strict=True))

    def _move_jobs(self, group: str, old: Sequence[Host], repairs: Repairs) -> None:
        """Drain old clients, and wait until their services run elsewhere: until then they can be taken back."""
        cluster, nodes = self.cluster, self._nodes(old)
        specs = [alloc["Job"] for node in nodes.values() for alloc in running_on(cluster, node)]
        jobs = running_jobs(cluster, [spec for spec in specs if spec["Type"] == "service"])
        for host, node in nodes.items():
            eligible = once_started(partial(cluster.nomad.node, node))["SchedulingEligibility"] == "eligible"
            undo = make_eligible if eligible else keep_ineligible

            def unless_terminated(host: Host = host, node: str = node, undo: Callable[..., None] = undo) -> None:
                # Nomad takes a terminated client for ready until it misses a heartbeat.
                if host.instance_id in members(scaling_group(cluster, group)):
                    undo(cluster, [host], node=node)

            repairs.plan(f"end the drain of {host}", undo, cluster, [host], instead=unless_terminated, node=node)
        drain_nodes(cluster, nodes, deadline=self.within)
        self._require(f"wait for the services of {', '.join(map(str, old))}", jobs)

    def _require(self, what: str, jobs: Sequence[AllocationsRunning]) -> None:
        if not jobs:
            return
        with step(self.cluster, what):
            try:
                self.cluster.require(*jobs, within=self.within)
            except CheckFailed as error:
                blame(error, _holding_up(self.cluster, jobs))
                raise


def _holding_up(cluster: Cluster, jobs: Sequence[AllocationsRunning]) -> dict[tuple[str, str], str]:
    """Describe the jobs that do not run. If one is beyond repair, the others may only not have had their time."""
    found = dict(zip(jobs, verdicts(cluster, jobs), strict=True))
    broken = [check for check in jobs if isinstance(found[check], Broken)]
    waiting = [check for check in jobs if isinstance(found[check], Pending)]
    return {(check.job.namespace, check.job.id): seen_in(found[check]) for check in broken or waiting}


@dataclass(frozen=True)
class KeepsRunning(AllocationsRunning):
    """Nomad has no deployment for a system job on a new client: a task that is about to exit counts as running."""

    def judge(self, observed: JobView) -> Verdict:
        verdict, state = super().judge(observed), observed.answers[0].value
        young = [str(one) for one in state.running if 0 <= state.asked_at - one.started_at < STEADY_SECONDS]
        if young and isinstance(verdict, Ok):
            return Pending(f"only just started: {'; '.join(young)}")
        return verdict


def _warn_of_versions(cluster: Cluster, old: Host, new: Iterable[Host]) -> None:
    """Warn of a step that the upgrade guides do not allow; only a host that runs tells an AMI's versions."""
    for host in new:
        for agent in agents_on(cluster, host):
            with suppress(AgentApiError, HostError):
                warn_of_skipped_versions(cluster.run_id, agent, old.api(agent).version(), host.api(agent).version())


def _drivers(alloc: Mapping[str, Any]) -> list[str]:
    groups = (group for group in alloc["Job"]["TaskGroups"] if group["Name"] == alloc["TaskGroup"])
    return [task["Driver"] for group in groups for task in group["Tasks"]]


@pending_on(AgentApiError)
def _remove_dead_servers(cluster: Cluster, agent: AgentName) -> Ok[None] | Pending:
    """Remove terminated servers from gossip and Raft, as autopilot would once gossip had noticed: Nomad takes 40 s.

    Without `cleanup_dead_servers` nothing would remove them in production, so they stay here too.
    """
    running = {host.instance_id for host in cluster.hosts}
    addresses = {host.rpc_address(agent) for host in servers_of(cluster, agent)}
    former = {host.rpc_address(agent): host for host in cluster.former_hosts.values()}
    api = getattr(cluster, agent)
    # Any other request would be forwarded to a terminated leader, and wait for a time-out of 10 s.
    if (leader := api.leader()) in former.keys() - addresses:
        return Pending(f"{former[leader]} is still taken for the leader")
    peers = api.get("/v1/operator/raft/configuration")["Servers"]
    dead = [peer for peer in peers if peer["Address"] in former.keys() - addresses]
    if not dead:
        return Ok(None)
    if not api.get("/v1/operator/autopilot/configuration")["CleanupDeadServers"]:
        return Pending(f"{former[dead[0]['Address']]} has not left, and autopilot's cleanup_dead_servers is off")
    listed = HostIndex.of(cluster).current(api.members())
    for peer in dead:
        instance_id = former[peer["Address"]].instance_id
        member = listed.get(instance_id)
        # First gossip: the leader adds a member that is alive to Raft again.
        if member and instance_id not in running and serf_status(member) != "left":
            name = quote(member["Name"], safe="")
            api.put(f"/v1/agent/force-leave{'/' if agent == 'consul' else '?node='}{name}", None)
        api.delete("/v1/operator/raft/peer", id=peer["ID"])
    return Pending(f"{len(dead)} are being removed")
