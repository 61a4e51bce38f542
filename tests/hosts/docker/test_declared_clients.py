"""A declared client allows what `init` has written for a job, and any other has Nomad's defaults."""

import json
from dataclasses import replace
from typing import Any

import pytest
from support.eventually import SECONDS
from support.labs.container_images import busybox_archive

from nomad_testkit import Cluster, Example
from nomad_testkit.checks import BatchCompleted
from nomad_testkit.errors import CheckFailed
from nomad_testkit.examples.declared import DRIVERS, DeclaredClient
from nomad_testkit.jobs.declaring import declare
from nomad_testkit.targets.embedded.registry import Registry

IMAGE = "team/shell:1"


def task(driver: str, script: str, config: dict[str, Any] | None = None, **fields: Any) -> dict[str, Any]:
    image = {"image": IMAGE} if driver == "docker" else {}
    return {
        "Driver": driver,
        "Config": {**image, "command": "/bin/sh", "args": ["-c", script], **(config or {})},
        **fields,
    }


def template(text: str) -> dict[str, Any]:
    return task("raw_exec", "true", Templates=[{"EmbeddedTmpl": text, "DestPath": "local/a"}])


BIND = {"type": "bind", "source": "/data/my app", "target": "/b"}
REFUSALS = {
    "volumes are not enabled": task(
        "docker", "touch /a/a /b/b", {"volumes": ["/srv/a:/a"], "mount": [BIND]}, User="1000"
    ),
    "capabilities: net_admin": task("docker", "ip link set lo mtu 1000", {"cap_add": ["net_admin"]}),
    "capabilities: net_raw": task("exec", "true", {"cap_add": ["net_raw"]}),
    "network web not found": task("docker", "true", {"network_mode": "web"}),
    "function is disabled": template('{{ "a" | writeToFile "/tmp/a" "" "" "0644" }}'),
    "outside of sandbox": template('{{ file "/etc/hostname" }}'),
}
OTHERS = [
    task("docker", "pidof dockerd", {"pid_mode": "host"}),
    task("docker", "dd if=/dev/zero of=/dev/null bs=150M count=1", Resources={"MemoryMB": 64, "MemoryMaxMB": 512}),
]


def batch(tasks: list[dict[str, Any]], datacenter: str) -> dict[str, Any]:
    once = {"RestartPolicy": {"Attempts": 0, "Mode": "fail"}, "ReschedulePolicy": {"Attempts": 0, "Unlimited": False}}
    groups = [{"Name": f"g{n}", "Count": 1, "Tasks": [{"Name": "t", **one}], **once} for n, one in enumerate(tasks)]
    return {"ID": "needs", "Type": "batch", "Priority": 150, "Datacenters": [datacenter], "TaskGroups": groups}


NEEDS_ALL = batch([*REFUSALS.values(), *OTHERS], "dc1")


@pytest.fixture(scope="session")
def nomad_example(tmp_path_factory: pytest.TempPathFactory) -> Example:
    declared = declare([NEEDS_ALL])
    declared = replace(declared, clients={**declared.clients, "plain": DeclaredClient("plain", drivers=DRIVERS)})
    folder = tmp_path_factory.mktemp("declared")
    (folder / "example.toml").write_text("\n".join(declared.lines()))
    return Example.load(folder)


@pytest.fixture(autouse=True)
def image(nomad_registry: Registry, tmp_path_factory: pytest.TempPathFactory) -> None:
    nomad_registry.load(busybox_archive(tmp_path_factory.mktemp("image"), IMAGE))


def test_a_job_gets_all_that_is_declared_for_it(nomad_cluster: Cluster) -> None:
    with nomad_cluster.submitted(json.dumps(NEEDS_ALL)) as job:
        nomad_cluster.require(BatchCompleted(job), within=SECONDS)
    scheduler = nomad_cluster.nomad.get("/v1/operator/scheduler/configuration")["SchedulerConfig"]
    assert scheduler["PreemptionConfig"]["SystemSchedulerEnabled"]


@pytest.mark.parametrize("refusal", REFUSALS)
def test_any_other_client_refuses_it(nomad_cluster: Cluster, refusal: str) -> None:
    spec = json.dumps(batch([REFUSALS[refusal]], "plain"))
    with pytest.raises(CheckFailed, match=refusal), nomad_cluster.submitted(spec) as job:
        nomad_cluster.require(BatchCompleted(job), within=SECONDS)
