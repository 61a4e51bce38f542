"""Nomad runs containers, also the probes, on an image with Debian's docker.io, as upstream's image has it."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.eventually import SECONDS

from nomad_testkit import Example
from nomad_testkit.amis.build import built
from nomad_testkit.checks import AllocationsRunning, BatchCompleted, ServiceHealthy
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.jobs.probes import MESSAGE, probe_job
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target

EXAMPLE = "nomad-consul-colocated-cluster"


def test_a_container_serves_its_port(nomad_settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PKR_VAR_packages", '["docker.io", "busybox-static"]')
    settings = replace(nomad_settings, egress=True, artifacts=tmp_path / "artifacts")
    with open_target(settings, progress=print) as target, built(settings, target=target, progress=print) as ami:
        example = Example.load(EXAMPLE).replace(ami_id=ami.ami_id, num_servers=1, num_clients=1)
        with deployed(settings, example, target=target, progress=print) as cluster:
            cluster.clients[0].run("tar -C /bin -c busybox | docker import - busybox:local", sudo=True)
            with cluster.submitted(Path(__file__).with_name("docker.nomad.hcl")) as job:
                cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, 1), within=SECONDS)
            with (
                probe_job(cluster, "batch", driver="docker") as batch,
                probe_job(cluster, "http", driver="docker") as web,
            ):
                cluster.require(BatchCompleted(batch, output=MESSAGE), ServiceHealthy(web.name, 1), within=SECONDS)
