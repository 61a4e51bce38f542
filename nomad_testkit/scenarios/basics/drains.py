"""A drain of a client under a running task, and its return."""

from nomad_testkit.checks.probe_tasks import Client, one_client_a_group
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.operations.drain import drained
from nomad_testkit.scenarios.actions.results import Action, Trial, at_once
from nomad_testkit.scenarios.basics.attempts import Attempt
from nomad_testkit.scenarios.basics.workload import Workload

_DEADLINE = 30.0
"""Seconds after which Nomad stops other jobs of the cluster that cannot move."""
_REMEDY = "Drain the client by hand, and read the logs of the leader and of the client."


def try_drain(cluster: Cluster) -> None:
    """Require that a drain ends a client's task, and that the client runs it again once it is eligible."""
    __tracebackhide__ = True
    trial = Trial(cluster, "a drain empties a client, which takes tasks again afterwards")

    def drain(client: Client) -> list[Action]:
        workload = Workload(cluster, client, client.probes[:1])

        def steps() -> str:
            with drained(cluster, client.host, deadline=_DEADLINE):
                workload.tasks.clear()
                return workload.await_end("the drain of its client")

        with workload.submitted():
            return workload.start() or [Attempt(client.host, "node drain", steps, _REMEDY).run(), *workload.start()]

    trial.conclude(at_once(one_client_a_group(cluster)[:1], drain), needs="a client")
