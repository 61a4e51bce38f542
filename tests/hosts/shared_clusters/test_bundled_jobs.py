"""The bundled job files run on the bundled examples, or fail with Nomad's reasons."""

from contextlib import ExitStack

import pytest
from support.eventually import SECONDS

from nomad_testkit import Cluster, Example
from nomad_testkit.checks import AllocationsRunning, BatchCompleted, ServiceHealthy
from nomad_testkit.errors import AgentApiError, CheckFailed
from nomad_testkit.modules.bundle import fixtures_dir

pytestmark = pytest.mark.nomad_topology("colocated", "separate", "encrypted")

JOBS = fixtures_dir() / "jobs"


def test_the_bundled_jobs_run(nomad_cluster: Cluster, nomad_example: Example) -> None:
    submissions = (
        nomad_cluster.submitted(JOBS / "batch.nomad.hcl", message="read me back", driver="raw_exec"),
        nomad_cluster.submitted(JOBS / "exec.nomad.hcl"),
        nomad_cluster.submitted(JOBS / "web.nomad.hcl", count=1, provider="nomad"),
        nomad_cluster.submitted(nomad_example.folder / "web.nomad.hcl", count=1),
    )
    with ExitStack() as stack:
        batch, loop, *pages = map(stack.enter_context, submissions)
        nomad_cluster.require(
            BatchCompleted(batch, output="read me back"),
            AllocationsRunning(loop),
            *(ServiceHealthy(job.name, 1) for job in pages),
            within=SECONDS,
        )


@pytest.mark.parametrize(
    ("spec", "reasons"),
    [
        ("memory", ["memory", "exhausted", "1048576 MB asked for", "MB available on a client"]),
        ("constraint", ["constraint"]),
        (
            "missing-attr",
            ["${platform.aws.placement.availability-zone}", "${attr.platform.aws.placement.availability-zone}"],
        ),
        ("datacenter", ["no nodes in datacenters [dc1]"]),
    ],
)
def test_a_job_that_cannot_be_placed_fails_fast_with_nomads_reasons(
    spec: str, reasons: list[str], nomad_cluster: Cluster
) -> None:
    path = JOBS / f"unplaceable/{spec}.nomad.hcl"
    # Nomad 1.11.2 and newer refuses a misspelt attribute at once.
    with pytest.raises((CheckFailed, AgentApiError)) as caught, nomad_cluster.submitted(path) as job:
        # Far longer than the whole suite may take: the check must not wait for it.
        nomad_cluster.require(AllocationsRunning(job), within=3600)
    if spec == "datacenter":
        reasons = [*reasons, *(client.instance.availability_zone for client in nomad_cluster.clients)]
    for reason in reasons:
        assert reason in str(caught.value)
