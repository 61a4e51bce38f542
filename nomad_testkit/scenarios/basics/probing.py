"""The probe jobs of the basic functions, and their processes as the host sees them."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.probe_tasks import task_state, with_placement
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.files.scripts import script, with_variables
from nomad_testkit.jobs.allocation import Allocation
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.probes import Probe, pinned_spec
from nomad_testkit.scenarios.basics.attempts import Stopped, until
from nomad_testkit.wait import Broken, Ok, Pending

Json = dict[str, Any]

SECOND = 10**9
TASK = "probe"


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


def await_allocation(
    cluster: Cluster, host: Host, job: Job, goal: str, *, group: str = "", besides: Collection[str] = ()
) -> Allocation:
    """Return an allocation once it is ``running`` or ``complete``; `besides` has ids to ignore. Raises Stopped."""

    def look() -> Allocation | Pending | Broken | NotLookedAt:
        listed = {one.id: one for one in job.allocations() if one.id not in besides and group in ("", one.group)}
        state = task_state(cluster, host, job, [ParsedAllocation.parse(one) for one in listed.values()], goal)
        return listed[state.value] if isinstance(state, Ok) else state

    try:
        return until(look)
    except Stopped as stopped:
        if isinstance(stopped.outcome, Pending):
            raise Stopped(with_placement(cluster, job, stopped.outcome)) from None
        raise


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
    return until(lambda: judge_processes(main_pids(processes_of(host, job), allocation))).value


def judge_processes(pids: Sequence[int]) -> Ok[int] | Pending:
    """Require that a task has exactly one main process."""
    if len(pids) != 1:
        return Pending(f"expected one process of the task, found {len(pids)}")
    return Ok(pids[0])
