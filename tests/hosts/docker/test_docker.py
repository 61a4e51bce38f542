"""Containers on the bundled example with Docker."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.eventually import SECONDS, eventually
from support.labs.container_images import busybox_archive

from nomad_testkit import Cluster, Host, Job
from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.audit import audit
from nomad_testkit.checks import AllocationsRunning, NodesReady, ServiceHealthy, ServiceReachable

JOBS = Path(__file__).with_name("jobs")


@pytest.fixture(scope="module")
def cluster(nomad_cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """The cluster, whose clients have the image of the jobs without any registry."""
    archive = busybox_archive(tmp_path_factory.mktemp("images"), "tools:local")
    for client in nomad_cluster.clients:
        client.put(archive, "tools.tar")
        client.run("docker load --input tools.tar", sudo=True, timeout=SECONDS)
    return nomad_cluster


@pytest.fixture(scope="module")
def web(cluster: Cluster) -> Iterator[Job]:
    with cluster.submitted(JOBS / "bridge.nomad.hcl") as job:
        cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, 1), within=SECONDS)
        yield job


def placement(cluster: Cluster, job: Job) -> tuple[str, Host, Host]:
    """Return the id of a job's only allocation, its client, and the other client."""
    (allocation,) = job.allocations()
    own, other = sorted(cluster.clients, key=lambda host: host.instance_id != allocation["NodeName"])
    return allocation["ID"], own, other


def await_page(caller: Host, url: str) -> None:
    eventually(url, lambda: caller.run(f"curl -sS -m 30 {url}", check=False).stdout, "served\n".__eq__)


def test_clients_have_only_docker_on_overlay2(cluster: Cluster) -> None:
    nodes = [cluster.nomad.node(node["ID"]) for node in cluster.nomad.nodes()]
    assert [(node["Datacenter"], list(healthy_drivers(node))) for node in nodes] == [("dc1", ["docker"])] * 2
    for client in cluster.clients:
        assert client.run("docker info --format '{{.Driver}}'", sudo=True).stdout == "overlay2\n"


@pytest.mark.ci
def test_audit_finds_no_error(cluster: Cluster) -> None:
    report = audit(cluster)
    assert [finding for finding in report.findings if finding.severity == "error"] == []
    of_docker = {"cni-missing", "docker-not-enabled", "driver-unhealthy", "job-ports-closed", "runtime-failed"}
    assert of_docker <= set(report.passed)


@pytest.mark.ci
def test_bridge_service_answers_another_client(cluster: Cluster, web: Job) -> None:
    allocation, own, other = placement(cluster, web)
    cluster.require(ServiceReachable(web.name), within=SECONDS)
    await_page(other, f"http://{own.private_ip}:8088/{allocation}")


def test_container_writes_to_host_volume(cluster: Cluster, web: Job) -> None:
    allocation, own, _ = placement(cluster, web)
    assert own.read(f"/srv/host-volumes/data/{allocation}") == "served\n"


@pytest.mark.parametrize("unit", ["docker", "nomad"])
def test_allocation_survives_restart(cluster: Cluster, web: Job, unit: str) -> None:
    allocation, own, other = placement(cluster, web)
    own.run(f"systemctl restart {unit}", sudo=True, timeout=SECONDS)
    cluster.require(NodesReady(), AllocationsRunning(web), ServiceHealthy(web.name, 1), within=SECONDS)
    await_page(other, f"http://{own.private_ip}:8088/{allocation}")
    assert [one["ID"] for one in web.allocations()] == [allocation]


def test_native_connect_services_reach_each_other(cluster: Cluster) -> None:
    with cluster.submitted(JOBS / "connect.nomad.hcl") as job:
        cluster.require(AllocationsRunning(job), within=SECONDS)
        eventually(
            "an answer through the mesh",
            lambda: "".join(job.logs(task="caller").values()),
            lambda log: "through-the-mesh" in log,
        )


def test_a_container_runs_commands_and_serves_its_page(web: Job) -> None:
    [allocation] = web.running()
    result = allocation.run("echo kept > $NOMAD_TASK_DIR/note; echo a; echo b >&2; exit 3", check=False)
    assert (result.status, result.stdout, result.stderr) == (3, "a\n", "b\n")
    assert (allocation.run("true").stdout, allocation.read("local/note")) == ("", "kept\n")
    assert allocation.fetch(allocation.id, port="dynamic") == "served\n"
