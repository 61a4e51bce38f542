"""Probe jobs on chosen hosts, their allocations, and their processes as the host sees them."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from typing import Any

from nomad_testkit.checks.allocations import Allocation
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.confinement import with_confinement
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.shell_variables import with_variables
from nomad_testkit.errors import AgentApiError, Cause
from nomad_testkit.files.scripts import script
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.probes import Probe, pinned_spec
from nomad_testkit.operations.health import once_started
from nomad_testkit.scenarios.actions.tasks import drivers_of, stderr_of, usable_clients
from nomad_testkit.scenarios.basics.attempts import Stopped, until
from nomad_testkit.wait import Broken, Pending

Json = dict[str, Any]

SECOND = 10**9
TASK = "probe"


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
    nodes, _ = once_started(lambda: usable_clients(cluster, ""))
    return [Client(host, nodes[host]) for host in one_host_a_group(cluster, list(nodes))]


def one_host_a_group(cluster: Cluster, hosts: Sequence[Host]) -> list[Host]:
    """Choose the first of some hosts in each group; not a leader, if there is another."""
    leaders = [cluster.leader(agent) for agent in cluster.agents]
    chosen: dict[str, Host] = {}
    for host in sorted(hosts, key=lambda host: (leaders.count(host), len(host.name), host.name)):
        chosen.setdefault(host.instance.group, host)
    return list(chosen.values())


def service_spec(probes: Sequence[Probe]) -> Json:
    """Return a service job whose tasks are healthy once they run, so that no deployment or drain waits for them."""
    spec = pinned_spec("service", probes)
    spec["Type"] = "service"
    health = {"MaxParallel": 1, "HealthCheck": "task_states", "MinHealthyTime": 1, "HealthyDeadline": 300 * SECOND}
    for group in spec["TaskGroups"]:
        group |= {"Update": health, "Migrate": health}
    return spec


def task_of(spec: Json) -> Json:
    """Return the task of a job with one probe, to change it."""
    task: Json = spec["TaskGroups"][0]["Tasks"][0]
    return task


def run_first(task: Json, script: str) -> None:
    """Let the shell of a task run a script before its own."""
    task["Config"]["args"][-1] = f"{script}\n{task['Config']['args'][-1]}"


def submit(cluster: Cluster, spec: Json) -> AbstractContextManager[Job]:
    """Run a job for the duration of a `with` block."""
    return cluster.submitted(json.dumps(spec))


def await_allocation(
    cluster: Cluster, host: Host, job: Job, goal: str, *, group: str = "", besides: Collection[str] = ()
) -> str:
    """Wait until an allocation is ``running`` or ``complete``, and return its id. Raises Stopped."""

    def look() -> str | Pending | Broken:
        found = [one for one in map(Allocation.parse, job.allocations()) if one.id not in besides]
        found = [one for one in found if group in ("", one.group) and one.desired == "run"]
        if not found:
            return _without_scheduler(cluster, job) or Pending("it has no allocation")
        newest = max(found, key=lambda one: one.created)
        if newest.status == goal:
            return newest.id
        if newest.status in ("failed", "complete"):
            return with_confinement(host, Broken(f"{newest.event or newest.status}{stderr_of(job, newest)}"))
        return Pending(f"it is {newest.status}: {newest.event}")

    try:
        return until(look)
    except Stopped as stopped:
        with suppress(AgentApiError):
            if isinstance(stopped.outcome, Pending) and (why := why_no_place(explained_state(cluster, job.nomad, job))):
                raise Stopped(Pending(f"{stopped.outcome.seen}: {why}")) from None
        raise


def _without_scheduler(cluster: Cluster, job: Job) -> Broken | None:
    """Ask the servers whether an evaluation that is pending can ever be processed."""
    waiting = {one["Type"] for one in job.evaluations() if one["Status"] == "pending"}
    if not waiting:
        return None
    with suppress(AgentApiError):
        for server in cluster.nomad_servers:
            workers = server.nomad.get("/v1/agent/schedulers/config")
            if workers["num_schedulers"]:
                waiting -= set(workers["enabled_schedulers"])
        for kind in waiting:
            remedy = f"Remove enabled_schedulers from the servers' configuration, or add {kind} to it."
            cause = Cause("scheduler-missing", kind, remedy=remedy)
            return Broken(f"its evaluation stays pending: no server runs a scheduler for {kind} jobs", cause)
    return None


def read_file(job: Job, allocation: str, path: str) -> str:
    """Read a file of a probe's task, as `nomad alloc fs` does. Raises AgentApiError."""
    return job.nomad.send("GET", f"/v1/client/fs/cat/{allocation}?path={TASK}/{path}").text


def signal(host: Host, allocation: str, name: str) -> None:
    """Send a signal to a probe through its own client. Raises AgentApiError, also if the client does not run it."""
    host.nomad.put(f"/v1/client/allocation/{allocation}/signal", {"Task": TASK, "Signal": name})


@dataclass(frozen=True, slots=True)
class Process:
    """A process of a task."""

    pid: int
    allocation: str
    is_main: bool
    """Whether Nomad started it, rather than another process of the task."""


def processes_of(host: Host, job: Job) -> list[Process]:
    """List the processes of a job on a host by their environment, whatever Nomad knows. Raises HostError."""
    command = with_variables(script(__file__, "processes.sh"), marker=f"NOMAD_JOB_ID={job.id}")
    return parse_processes(host.run(command, sudo=True).stdout)


def parse_processes(output: str) -> list[Process]:
    r"""Read lines of a process id, its parent and its allocation; a process that has just exited has fewer.

    >>> [one.is_main for one in parse_processes("7 1 a\n8 7 a\n9\n")]
    [True, False]
    """
    rows = [row for row in map(str.split, output.splitlines()) if len(row) == 3]
    pids = {pid for pid, _, _ in rows}
    return [Process(int(pid), allocation, parent not in pids) for pid, parent, allocation in rows]


def main_pids(processes: Sequence[Process], allocation: str) -> list[int]:
    """List the processes that Nomad has started for an allocation."""
    return [one.pid for one in processes if one.allocation == allocation and one.is_main]


def await_process(host: Host, job: Job, allocation: str) -> int:
    """Return the main process of a running allocation. Raises Stopped."""

    def look() -> int | Pending:
        pids = main_pids(processes_of(host, job), allocation)
        return pids[0] if len(pids) == 1 else Pending(f"expected one process of the task, found {len(pids)}")

    return until(look)
