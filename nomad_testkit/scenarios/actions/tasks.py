"""A task as another user than the agent's."""

import re
from typing import Any

from nomad_testkit.checks.probe_tasks import STARTS, Started, drivers_of, started, usable_clients
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.jobs.probes import DRIVERS, Probe
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial
from nomad_testkit.wait import Broken, Ok
lazy from nomad_testkit.cluster.cluster import Cluster

CLOSED_DIRECTORY = re.compile(r"fork/exec \S+: permission denied")


def try_tasks_as_nobody(cluster: Cluster, *, within: float = STARTS) -> dict[Host, str]:
    """Require that a task with ``user = "nobody"`` completes on each client, with the driver that isolates least.

    Return Nomad's error for each client on which a raw_exec task may not enter its own directory. That is no failure:
    Nomad itself creates its data directory for root alone, and jobs may never name a user.
    """
    __tracebackhide__ = True
    trial = Trial(cluster, "a task runs as nobody on every client")
    clients, results = clients_for(cluster, "task as nobody")
    probes = [(host, Probe(node, drivers_of(node)[0], as_nobody=True)) for host, node in clients.items()]
    with started(cluster, "batch", probes, within) as tasks:
        closed = {}
        for task in tasks:
            if denial := closed_directory(task):
                closed[task.host] = denial
            else:
                outcome = judge_as_nobody(task.outcome, _agent_user(task))
                results.append(Action(task.host, f"{task.probe.driver} task as nobody", outcome))
        trial.conclude(results, needs="a client", warns=bool(closed))
    return closed


def closed_directory(task: Started) -> str:
    """Return Nomad's error if a raw_exec task may not enter its own directory."""
    if task.probe.driver != "raw_exec" or not isinstance(task.outcome, Broken):
        return ""
    denial = CLOSED_DIRECTORY.search(task.outcome.reason)
    return denial[0] if denial else ""


def judge_as_nobody(outcome: Outcome, agent_user: str) -> Outcome:
    """Judge a task as nobody; `agent_user` is that of its client, if the task was not permitted to start."""
    if isinstance(outcome, Ok):
        return Ok("completed")
    if agent_user not in ("", "root"):
        return NotLookedAt("a client that runs as root")  # the test of enabled drivers tells whether it should
    return outcome


def _agent_user(task: Started) -> str:
    if isinstance(task.outcome, Broken) and "operation not permitted" in task.outcome.reason:
        return task.host.survey()["nomad"].user
    return ""


def clients_for(cluster: Cluster, action: str) -> tuple[dict[Host, dict[str, Any]], list[Action]]:
    """Return the node of each host that can run a probe, and a result for each other client. Raises WaitTimeout."""
    nodes = usable_clients(cluster)
    untried = NotLookedAt(f"a ready, eligible client with {' or '.join(DRIVERS)}")
    return nodes, [Action(host, action, untried) for host in cluster.nomad_clients if host not in nodes]
