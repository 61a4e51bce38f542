"""Probe tasks on given clients, and a task as another user than the agent's."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.checks.allocations import Allocation
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.confinement import with_confinement
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.probes import DRIVERS, Kind, Probe, pinned_job, probe_clients
from nomad_testkit.scenarios.actions.results import Outcome, Result, Trial, settled
from nomad_testkit.wait import Broken, Ok, Pending

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

STARTS = 180.0
"""Seconds that tasks may take to start on a busy machine."""
REFUSED_USER = re.compile(r"running as (user|uid|gid) \S+ is disallowed")
"""Nomad's error if the client's configuration denies a user."""
_NO_INFRA_IMAGE = re.compile(r'pre-run hook "network" failed.*(?i:failed to pull)')
CLOSED_DIRECTORY = re.compile(r"fork/exec \S+: permission denied")


@dataclass(frozen=True, slots=True)
class Started:
    """A probe on its host; if the outcome is Ok, it has the id of the allocation."""

    host: Host
    probe: Probe
    outcome: Outcome


def try_tasks_as_nobody(cluster: Cluster, *, within: float = STARTS) -> dict[Host, str]:
    """Require that a task with ``user = "nobody"`` completes on each client, with the driver that isolates least.

    Return Nomad's error for each client on which a raw_exec task may not enter its own directory. That is no failure:
    Nomad itself creates its data directory for root alone, and jobs may never name a user.
    """
    __tracebackhide__ = True
    trial = Trial(cluster, "a task runs as nobody on every client")
    clients, results = usable_clients(cluster, "task as nobody")
    probes = [(host, Probe(node, drivers_of(node)[0], as_nobody=True)) for host, node in clients.items()]
    with started(cluster, "batch", probes, within) as tasks:
        closed = {}
        for task in tasks:
            error = task.outcome.reason if isinstance(task.outcome, Broken) else ""
            if task.probe.driver == "raw_exec" and (denied := CLOSED_DIRECTORY.search(error)):
                closed[task.host] = denied[0]
            else:
                results.append(Result(task.host, f"{task.probe.driver} task as nobody", _as_nobody(task)))
        trial.conclude(results, needs="a client", warns=bool(closed))
    return closed


def _as_nobody(task: Started) -> Outcome:
    if not isinstance(task.outcome, Broken):
        return Ok("completed") if isinstance(task.outcome, Ok) else task.outcome
    if "operation not permitted" in task.outcome.reason and task.host.survey()["nomad"].user not in ("", "root"):
        return NotLookedAt("a client that runs as root")  # the test of enabled drivers tells whether it should
    return with_confinement(task.host, task.outcome)


def drivers_of(node: Mapping[str, Any]) -> list[str]:
    """List a node's healthy drivers that probes can use, the cheapest first."""
    return [name for name in DRIVERS if name in healthy_drivers(node)]


def usable_clients(cluster: Cluster, action: str) -> tuple[dict[Host, dict[str, Any]], list[Result]]:
    """Return the node of each host that can run a probe, and a result for each other client. Raises WaitTimeout."""
    clients = cluster.nomad_clients
    listed = HostIndex(clients).current(probe_clients(cluster))
    nodes = {host: cluster.nomad.node(listed[host.instance_id]["ID"]) for host in clients if host.instance_id in listed}
    untried = NotLookedAt(f"a ready, eligible client with {' or '.join(DRIVERS)}")
    return nodes, [Result(host, action, untried) for host in clients if host not in nodes]


@contextmanager
def started(
    cluster: Cluster, kind: Kind, probes: Sequence[tuple[Host, Probe]], within: float
) -> Iterator[list[Started]]:
    """Run probes in one job, and yield them once each has failed, or else has completed (batch) or runs."""
    if not probes:
        yield []
        return
    with pinned_job(cluster, kind, [probe for _, probe in probes]) as job:
        outcomes: dict[str, Outcome] = {}

        def look() -> Pending | None:
            outcomes.update(_outcomes(cluster, job, "complete" if kind == "batch" else "running"))
            return next((outcome for outcome in outcomes.values() if isinstance(outcome, Pending)), None)

        failure = settled(look, within) or Pending("")
        yield [Started(host, probe, outcomes.get(probe.name, failure)) for host, probe in probes]


def _outcomes(cluster: Cluster, job: Job, goal: str) -> Iterator[tuple[str, Outcome]]:
    allocations = {one.group: one for one in map(Allocation.parse, job.allocations())}
    unplaced = why_no_place(explained_state(cluster, job.nomad, job)) if job.groups.keys() - allocations.keys() else ""
    for group in job.groups:
        if (allocation := allocations.get(group)) is None:
            yield group, Pending(f"it is not placed: {unplaced or 'the scheduler has not looked at it'}")
        elif allocation.status == goal:
            yield group, Ok(allocation.id)
        elif allocation.status in ("pending", "running"):
            yield group, Pending(f"it is {allocation.status}: {allocation.event}")
        elif refusal := REFUSED_USER.search(allocation.event):
            yield group, NotLookedAt(f"a client that permits the user ({refusal[0]})")
        elif _NO_INFRA_IMAGE.search(allocation.event):
            yield group, NotLookedAt("Docker's infra_image, which the client could not pull")
        else:
            yield group, Broken(f"{allocation.event or allocation.status}{stderr_of(job, allocation)}")


def stderr_of(job: Job, allocation: Allocation) -> str:
    """Return the end of a probe's standard error, as the end of a message."""
    with suppress(AgentApiError):  # a task that never started has no log
        if text := " ".join(job.nomad.logs(allocation.id, "probe", stream="stderr", last=300).split()):
            return f"; its stderr: {text}"
    return ""
