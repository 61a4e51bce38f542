"""Choose clients for probe tasks, launch the tasks there, and tell how far each has got."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.confinement import with_confinement
from nomad_testkit.checks.retries import once_started, settled
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.cluster.check import NotLookedAt, Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.errors import AgentApiError, Cause
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.probes import DRIVERS, Kind, Probe, pinned_job, probe_clients
from nomad_testkit.wait import Broken, Ok, Pending, either

STARTS = 180.0
"""Seconds that tasks may take to start on a busy machine."""
REFUSED_USER = re.compile(r"running as (user|uid|gid) \S+ is disallowed")
"""Nomad's error if the client's configuration denies a user."""
_NO_INFRA_IMAGE = re.compile(r'pre-run hook "network" failed.*(?i:failed to pull)')


@dataclass(frozen=True, slots=True)
class Started:
    """A probe on its host; if the outcome is Ok, it has the id of the allocation."""

    host: Host
    probe: Probe
    outcome: Verdict | NotLookedAt


@dataclass(frozen=True, slots=True)
class Client:
    """A host that can run probes, and its node (GET /v1/node/:id)."""

    host: Host
    node: Mapping[str, Any]

    @property
    def probes(self) -> list[Probe]:
        """A probe for each of its drivers, the cheapest first."""
        return [Probe(self.node, driver) for driver in drivers_of(self.node)]


def one_client_a_group(cluster: Cluster) -> list[Client]:
    """Choose a client of each group that can run a probe; not a leader, if there is another. Raises WaitTimeout."""
    if not cluster.nomad_clients:
        return []
    nodes = once_started(lambda: usable_clients(cluster))
    return [Client(host, nodes[host]) for host in one_host_a_group(cluster, list(nodes))]


def one_host_a_group(cluster: Cluster, hosts: Sequence[Host]) -> list[Host]:
    """Choose the first of some hosts in each group; not a leader, if there is another."""
    leaders = [cluster.leader(agent) for agent in cluster.agents]
    chosen: dict[str, Host] = {}
    for host in sorted(hosts, key=lambda host: (leaders.count(host), len(host.name), host.name)):
        chosen.setdefault(host.instance.group, host)
    return list(chosen.values())


def drivers_of(node: Mapping[str, Any]) -> list[str]:
    """List a node's healthy drivers that probes can use, the cheapest first."""
    return [name for name in DRIVERS if name in healthy_drivers(node)]


def usable_clients(cluster: Cluster) -> dict[Host, dict[str, Any]]:
    """Return the node of each host that can run a probe. Raises WaitTimeout."""
    clients = cluster.nomad_clients
    listed = HostIndex(clients).current(probe_clients(cluster))
    return {host: cluster.nomad.node(listed[host.instance_id]["ID"]) for host in clients if host.instance_id in listed}


@contextmanager
def started(
    cluster: Cluster, kind: Kind, probes: Sequence[tuple[Host, Probe]], within: float
) -> Iterator[list[Started]]:
    """Run probes in one job, and yield them once each has failed, or else has completed (batch) or runs."""
    if not probes:
        yield []
        return
    goal = "complete" if kind == "batch" else "running"
    with pinned_job(cluster, kind, [probe for _, probe in probes]) as job:
        states: dict[str, Verdict | NotLookedAt] = {}

        def look() -> Pending | None:
            allocations = [ParsedAllocation.parse(one) for one in job.allocations()]
            for host, probe in probes:
                own = [one for one in allocations if one.group == probe.name]
                states[probe.name] = task_state(cluster, host, job, own, goal)
            return next((state for state in states.values() if isinstance(state, Pending)), None)

        unanswered = either(settled(look, within), Pending(""))
        tasks = []
        for host, probe in probes:
            state = states.get(probe.name, unanswered)
            if isinstance(state, Pending):
                state = with_placement(cluster, job, state)
            tasks.append(Started(host, probe, state))
        yield tasks


def task_state(
    cluster: Cluster, host: Host, job: Job, allocations: Sequence[ParsedAllocation], goal: str
) -> Verdict | NotLookedAt:
    """Return whether the newest of a probe's allocations is ``running`` or ``complete``; Ok has its id."""
    wanted = [one for one in allocations if one.desired == "run"]
    failed = [one for one in allocations if one.status == "failed"]
    if len(failed) > 1 and all(one.status != goal for one in wanted):
        wanted = failed  # Nomad may replace each so quickly that the newest is always pending
    if not wanted:
        return either(_without_scheduler(cluster, job), Pending("it is not placed"))
    newest = max(wanted, key=lambda one: one.created)
    if newest.status == goal:
        return Ok(newest.id)
    if newest.status not in ("failed", "complete"):
        return Pending(f"it is {newest.status}: {newest.event}")
    if refusal := REFUSED_USER.search(newest.event):
        return NotLookedAt(f"a client that permits the user ({refusal[0]})")
    if _NO_INFRA_IMAGE.search(newest.event):
        return NotLookedAt("Docker's infra_image, which the client could not pull")
    return with_confinement(host, Broken(f"{newest.event or newest.status}{_stderr_of(job, newest)}"))


def with_placement(cluster: Cluster, job: Job, pending: Pending) -> Pending:
    """Add the scheduler's reason, if it has found no place for a task."""
    with suppress(AgentApiError):
        if why := why_no_place(explained_state(cluster, job.nomad, job)):
            return Pending(f"{pending.seen}: {why}")
    return pending


def _without_scheduler(cluster: Cluster, job: Job) -> Broken | None:
    """Ask the servers whether an evaluation that is pending can ever be processed."""
    waiting = {one["Type"] for one in job.evaluations() if one["Status"] == "pending"}
    if not waiting:
        return None
    with suppress(AgentApiError):
        configs = [server.nomad.get("/v1/agent/schedulers/config") for server in cluster.nomad_servers]
        working = [config for config in configs if config["num_schedulers"]]
        waiting -= {kind for config in working for kind in config["enabled_schedulers"]}
        for kind in waiting:
            remedy = f"Remove enabled_schedulers from the servers' configuration, or add {kind} to it."
            if not working:
                remedy = "Remove num_schedulers = 0 from the servers' configuration."
            cause = Cause("scheduler-missing", kind, remedy=remedy)
            return Broken(f"its evaluation stays pending: no server runs a scheduler for {kind} jobs", cause)
    return None


def _stderr_of(job: Job, allocation: ParsedAllocation) -> str:
    """Return the end of a probe's standard error, as the end of a message."""
    with suppress(AgentApiError):  # a task that never started has no log
        if text := " ".join(job.nomad.logs(allocation.id, "probe", stream="stderr", last=300).split()):
            return f"; its stderr: {text}"
    return ""
