"""A sample service to send traffic to, for clusters that run none of their own."""

from collections.abc import Iterator

from nomad_testkit.checks import AllocationsRunning, ServiceHealthy
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.faults.arguments import number
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.slips import with_block


@with_block
def sample_service(
    cluster: Cluster,
    *,
    count: int = 2,
    shutdown_delay: float = 5.0,
    provider: str | None = None,
    driver: str | None = None,
) -> Iterator[str]:
    """Run an HTTP service that survives drains during a `with` block, and yield its name once it is healthy.

    It needs no download, and runs with raw_exec, exec or Docker. `provider` is ``consul`` or ``nomad``. Raises as
    `probe_job` does, and CheckFailed.

    >>> with sample_service(cluster) as name, traffic(cluster, name) as requests:  # doctest: +SKIP
    ...     replace_servers(cluster)
    """
    delay = number("shutdown_delay", shutdown_delay, least=0, unit="s")
    with probe_job(
        cluster, "http", count=count, provider=provider, driver=driver, shutdown_delay=delay, within=WITHIN
    ) as job:
        # It depends on no other job, and its check's long timeout would add a minute after any of their verbs.
        cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, count), within=WITHIN, fresh=False)
        yield job.name
