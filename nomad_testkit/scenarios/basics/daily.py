"""The daily operations on tasks, jobs and agents."""

import copy
import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.clients.snapshots import check_snapshot
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.probe_tasks import Client, one_client_a_group, one_host_a_group
from nomad_testkit.checks.retries import PATIENCE
from nomad_testkit.cluster.check import Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.responses import agents_on
from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.faults.changes import delete_data
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.jobs.probes import submit
from nomad_testkit.scenarios.actions.results import Action, Trial, at_once
from nomad_testkit.scenarios.basics.attempts import Attempt, Stopped, concluded, until
from nomad_testkit.scenarios.basics.probing import await_allocation, service_spec, task_of
from nomad_testkit.scenarios.basics.task_commands import try_commands
from nomad_testkit.scenarios.basics.task_inputs import input_attempts
from nomad_testkit.wait import Broken, Ok, Pending

_METRICS = {"nomad": "/v1/metrics", "consul": "/v1/agent/metrics"}
_REMEDY = "Repeat it with the agent's own command line, and read the agent's log."


def try_daily_operations(cluster: Cluster) -> None:
    """Require that the operations on tasks, jobs and agents work, on one host of each group."""
    __tracebackhide__ = True
    trial = Trial(cluster, "the daily operations work")
    clients = one_client_a_group(cluster)
    attempts = list(_of_agents(cluster))
    if clients:  # the servers do most of this, so one client is enough
        change = partial(_change, cluster, clients[0])
        attempts.append(Attempt(clients[0].host, "job update, revert and scale", change, _REMEDY))
    for client in clients:
        attempts += input_attempts(cluster, client)

    def run(work: Client | Attempt) -> list[Action]:
        return [work.run()] if isinstance(work, Attempt) else try_commands(cluster, work)

    work: list[Client | Attempt] = [*clients, *attempts]
    trial.conclude(at_once(work, run), needs="an agent")


def _of_agents(cluster: Cluster) -> Iterator[Attempt]:
    for agent in cluster.agents:
        server = servers_of(cluster, agent)[0]
        yield Attempt(server, f"{agent} snapshot save", partial(_save_snapshot, server, agent), _REMEDY)
    for host in one_host_a_group(cluster, cluster.hosts):
        for agent in agents_on(cluster, host):
            yield Attempt(host, f"metrics of {agent}", partial(_read_metrics, host, agent), _REMEDY)
        if cluster.has("consul"):
            yield Attempt(host, "consul kv", partial(_use_key, cluster, host), _REMEDY)


def _save_snapshot(server: Host, agent: AgentName) -> str:
    return concluded(judge_snapshot(agent, until(server.api(agent).save_snapshot, PATIENCE)))


def judge_snapshot(agent: AgentName, snapshot: bytes) -> Verdict:
    """Require that a snapshot matches its own checksums."""
    try:
        check_snapshot(snapshot, agent)
    except UsageError as error:
        return Broken(str(error))
    return Ok(f"it is intact, with {len(snapshot)} bytes")


def _read_metrics(host: Host, agent: AgentName) -> str:
    return concluded(judge_metrics(agent, until(lambda: host.api(agent).get(_METRICS[agent]), PATIENCE)))


def judge_metrics(agent: AgentName, metrics: Mapping[str, Any]) -> Verdict:
    """Require gauges. Which ones depends on the moment and on its filters; the comparison of two nights knows them."""
    if "Gauges" not in metrics:
        return Broken(f"expected gauges at {_METRICS[agent]}, found {', '.join(metrics) or 'nothing'}")
    return Ok(f"{len(metrics['Gauges'] or ())} gauges")


def _use_key(cluster: Cluster, host: Host) -> str:
    key = f"nomad-testkit/basics-{secrets.token_hex(4)}"
    with Repairs() as repairs:
        repairs.plan(f"delete {key}", delete_data, cluster, [], prefix=key)
        until(lambda: host.consul.put_key(key, key), PATIENCE)
        return concluded(judge_key(key, until(lambda: host.consul.get_key(key), PATIENCE)))


def judge_key(written: str, found: bytes | None) -> Verdict:
    """Require that a key has the value that was written."""
    if found != written.encode():
        return Broken(f"expected the value that was just written, found {found!r}")
    return Ok("a key was written and read")


def _change(cluster: Cluster, client: Client) -> str:
    """Update a job, revert it, scale it up, and collect the allocation that the update has stopped."""
    with submit(cluster, service_spec(client.probes[:1])) as job:
        known: list[str] = []

        def deploy(what: str, change: Callable[[], object]) -> None:
            try:
                change()
                known.append(await_allocation(cluster, client.host, job, "running", besides=known).id)
                until(lambda: judge_deployment(job.deployment()))
            except Stopped as stopped:
                if isinstance(outcome := stopped.outcome, Pending):
                    raise Stopped(replace(outcome, seen=f"after the {what}, {outcome.seen}")) from None
                raise

        updated = copy.deepcopy(job.spec)
        task_of(updated).setdefault("Env", {})["UPDATED"] = "yes"
        deploy("submission", lambda: None)
        deploy("update", lambda: job.update(updated))
        deploy("revert", job.revert)
        deploy("scaling", lambda: job.scale(2))
        until(lambda: judge_collection(is_kept=_collect(client.host, known[0])), PATIENCE)
    return "each was deployed, and the client collected the first allocation"


def judge_deployment(deployment: Deployment) -> Verdict:
    """Require that a deployment has succeeded."""
    if deployment.status == "failed":
        return Broken(f"the deployment of version {deployment.version}: {deployment.description}")
    if deployment.status != "successful":
        return Pending("its deployment has not succeeded")
    return Ok("it has succeeded")


def _collect(host: Host, allocation: str) -> bool:
    """Collect an allocation, and return whether its directory is still there. Both are up to the client's own agent."""
    with suppress(AgentApiError):  # the client may have collected it by itself
        host.nomad.send("GET", f"/v1/client/allocation/{allocation}/gc")
    try:
        host.nomad.get(f"/v1/client/fs/ls/{allocation}")
    except AgentApiError as error:
        if error.status is None:
            raise
        return False
    return True


def judge_collection(*, is_kept: bool) -> Verdict:
    """Require that a garbage collection has removed the directory of a stopped allocation."""
    if is_kept:
        return Pending("the client keeps the directory of a stopped allocation in spite of a garbage collection")
    return Ok("it is collected")
