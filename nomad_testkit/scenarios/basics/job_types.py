"""A job of each type. The servers schedule each type separately, so one client is enough."""

from contextlib import suppress
from functools import partial

from nomad_testkit.checks.probe_tasks import Client, one_client_a_group
from nomad_testkit.cluster.check import Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.probes import MESSAGE, pinned_spec, submit
from nomad_testkit.scenarios.actions.results import Trial
from nomad_testkit.scenarios.basics.attempts import Attempt, Stopped, concluded, run_all, until
from nomad_testkit.scenarios.basics.probing import await_allocation, task_of
from nomad_testkit.wait import Broken, Ok

_GOALS = {"service": "running", "system": "running", "batch": "complete", "sysbatch": "complete"}
_REMEDY = "Run such a job by hand, and read `nomad job status` and the logs of the leader and of the client."


def try_job_types(cluster: Cluster) -> None:
    """Require that a service, system, batch, sysbatch, periodic and parameterized job runs."""
    __tracebackhide__ = True
    trial = Trial(cluster, "a job of each type runs")
    attempts = []
    for client in one_client_a_group(cluster)[:1]:
        steps = {kind: partial(_run, cluster, client, kind) for kind in _GOALS}
        steps["periodic"] = partial(_launch, cluster, client)
        steps["parameterized"] = partial(_dispatch, cluster, client)
        attempts += [Attempt(client.host, f"{kind} job", run, _REMEDY) for kind, run in steps.items()]
    trial.conclude(run_all(attempts), needs="a client")


def _run(cluster: Cluster, client: Client, kind: str) -> str:
    goal = _GOALS[kind]
    spec = pinned_spec("service" if goal == "running" else "batch", client.probes[:1])
    spec |= {"ID": f"probe-{kind}", "Type": kind}
    if kind in ("system", "sysbatch"):
        del spec["TaskGroups"][0]["ReschedulePolicy"]  # Nomad refuses one
    with submit(cluster, spec) as job:
        try:
            await_allocation(cluster, client.host, job, goal)
        except Stopped:
            # An orderly stop would wait for an evaluation, which may be just what does not work.
            with suppress(AgentApiError):
                if not job.allocations():
                    job.nomad.deregister(job.id, purge=True)
            raise
    return f"it was {goal}"


def _launch(cluster: Cluster, client: Client) -> str:
    spec = pinned_spec("batch", client.probes[:1])
    spec |= {"ID": "probe-periodic", "Periodic": {"Enabled": True, "SpecType": "cron", "Spec": "@yearly"}}
    with submit(cluster, spec) as job:
        await_allocation(cluster, client.host, job.dispatch(), "complete")
    return "a forced launch completed"


def _dispatch(cluster: Cluster, client: Client) -> str:
    # It keeps running, since a client that is short of disk space deletes the files of a finished task at once.
    spec = pinned_spec("service", client.probes[:1])
    spec |= {"ID": "probe-parameterized", "ParameterizedJob": {"Payload": "required"}}
    task_of(spec)["DispatchPayload"] = {"File": "payload"}
    with submit(cluster, spec) as job:
        allocation = await_allocation(cluster, client.host, job.dispatch(payload=MESSAGE), "running")
        return concluded(judge_payload(until(lambda: allocation.read("local/payload"))))


def judge_payload(payload: str) -> Verdict:
    """Require that a dispatched job has got the payload that was sent."""
    if payload != MESSAGE:
        return Broken(f"expected the payload {MESSAGE!r}, found {payload!r}")
    return Ok("a dispatched job got its payload")
