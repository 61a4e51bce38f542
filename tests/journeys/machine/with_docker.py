"""Docker under cgroups v2: `test_stock_debian.py` runs this on its machine, and no other run does."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.eventually import SECONDS, eventually
from support.labs.container_images import busybox_archive

from nomad_testkit import Cluster, Example, Job
from nomad_testkit.checks import AllocationsRunning, ServiceHealthy
from nomad_testkit.targets.embedded.registry import Registry

JOB = Path(__file__).parents[2] / "hosts/docker/jobs/bridge.nomad.hcl"
MIB = 2**20


@pytest.fixture(scope="session")
def nomad_example() -> Example:
    return Example.load("nomad-consul-docker-cluster").replace(
        num_servers=1, num_clients=1, drivers=["docker"], host_volumes=["data"]
    )


@pytest.fixture(scope="module")
def web(nomad_cluster: Cluster, nomad_registry: Registry, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Job]:
    nomad_registry.load(busybox_archive(tmp_path_factory.mktemp("images"), "tools:local"))
    with nomad_cluster.submitted(JOB) as job:
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, 1), within=SECONDS)
        yield job


def test_a_sized_host_boots_with_a_memory_limit(nomad_cluster: Cluster) -> None:
    (client,) = nomad_cluster.clients
    (limit,) = Path("/sys/fs/cgroup").glob(f"**/nomad-testkit-*/{client.instance_id}/memory.max")
    assert limit.read_text().strip().isdigit()
    assert client.read("/proc/meminfo").split()[:2] == ["MemTotal:", str(2048 * 1024)]


def test_docker_uses_cgroups_v2_and_overlay2_on_the_disk(nomad_cluster: Cluster) -> None:
    (client,) = nomad_cluster.clients
    described = client.run("docker info --format '{{.Driver}} {{.CgroupVersion}}'", sudo=True, timeout=SECONDS)
    assert described.stdout == "overlay2 2\n"
    assert client.run("findmnt --noheadings --output FSTYPE --target /var/lib/docker/", sudo=True).stdout == "ext4\n"


def test_a_container_in_a_bridge_network_serves_its_page(nomad_cluster: Cluster, web: Job) -> None:
    (client,), (allocation,) = nomad_cluster.clients, web.running()
    request = f"curl -sS -m 30 http://{client.private_ip}:8088/{allocation.id}"
    eventually("the static port", lambda: client.run(request, check=False).stdout, "served\n".__eq__)
    assert allocation.fetch(allocation.id, port="dynamic") == "served\n"


def test_a_container_has_the_memory_limit_of_its_task(web: Job) -> None:
    (allocation,) = web.running()
    assert allocation.run("cat /sys/fs/cgroup/memory.max").stdout == f"{32 * MIB}\n"
