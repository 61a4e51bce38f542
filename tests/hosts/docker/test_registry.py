"""Docker on hosts pulls images under their usual names, without any configuration."""

import json
import os
import secrets
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.eventually import eventually
from support.fakes.upstream_registry import LOGIN, PASSWORD, PRIVATE, USER, Upstream, upstream_registry
from support.labs.container_images import busybox_archive
from support.labs.ec2_box import Box, Launch
from support.labs.pytest_runs import descendants

from nomad_testkit import Cluster
from nomad_testkit.checks import BatchCompleted
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import CheckFailed
from nomad_testkit.programs import run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded import image_builder
from nomad_testkit.targets.embedded.docker_image import docker_image
from nomad_testkit.targets.embedded.registry import Registry, load_job_images, unpacked_size
from nomad_testkit.targets.embedded.target import EmbeddedTarget

JOB = """
job "{name}" {{
  type = "batch"
  group "g" {{
    restart {{ attempts = 0 }}
    reschedule {{ attempts = 0 }}
    task "t" {{
      driver = "docker"
      config {{
        image = "{image}"
        {config}
      }}
    }}
  }}
}}
"""


def saying(folder: Path, name: str) -> Path:
    """Write an image that prints its name."""
    return busybox_archive(folder, name, command=["cat", "/etc/name"], files={"etc/name": name})


@pytest.fixture(scope="module")
def upstream(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Upstream]:
    with upstream_registry(tmp_path_factory.mktemp("upstream")) as registry:
        yield registry


@pytest.fixture
def engine(upstream: Upstream, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Replace this machine's Docker, Podman and internet; Podman saves the archives in the returned directory."""
    folder = tmp_path / "engine"
    folder.mkdir()
    scripts = {"docker": "echo no daemon >&2; exit 1", "podman": f'exec cat {folder}/"$(echo "$2" | tr :/ --)".tar'}
    for name, script in scripts.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o755)
    for name, value in {**upstream.variables, "PATH": f"{folder}:{os.environ['PATH']}"}.items():
        monkeypatch.setenv(name, value)
    return folder


@pytest.mark.parametrize(
    "name",
    [
        "hashicorp/http-echo:latest",
        "ghcr.io/x/y:1",
        "123456789012.dkr.ecr.us-east-1.amazonaws.com/shop:1",
        "registry.example.org:5000/team/app:1",
    ],
)
@pytest.mark.ci
def test_host_runs_loaded_image(nomad_cluster: Cluster, nomad_registry: Registry, tmp_path: Path, name: str) -> None:
    assert nomad_registry.load(saying(tmp_path, name)) == [name]
    assert nomad_cluster.clients[0].run(f"docker run --rm --network none {name}", sudo=True).stdout == name


def test_oci_archive_is_loaded_under_another_name(nomad_cluster: Cluster, tmp_path: Path) -> None:
    archive = tmp_path / "oci.tar"
    run("skopeo", "copy", f"docker-archive:{saying(tmp_path, 'built:1')}", f"oci-archive:{archive}")
    at = ("--name", nomad_cluster.run_id)
    assert json_answer("image", "load", str(archive), "--as", "quay.io/a/b:2", *at) == {"images": ["quay.io/a/b:2"]}
    assert "quay.io/a/b:2" in json_answer("image", "list", *at)["images"]
    assert nomad_cluster.clients[0].run("docker run --rm --network none quay.io/a/b:2", sudo=True).stdout == "built:1"


@pytest.mark.usefixtures("engine")
def test_missing_image_is_reported_in_the_registrys_words(nomad_cluster: Cluster) -> None:
    with (
        nomad_cluster.submitted(JOB.format(name="missing", image="memcached:1", config="")) as job,
        pytest.raises(CheckFailed, match=r"docker.io does not have the image memcached:1: manifest unknown.*Correct"),
    ):
        nomad_cluster.require(BatchCompleted(job), within=240)


@pytest.mark.usefixtures("engine")
@pytest.mark.ci
def test_job_gets_a_private_image_whose_tag_only_its_client_knows(
    nomad_cluster: Cluster, upstream: Upstream, tmp_path: Path
) -> None:
    upstream.push(saying(tmp_path, "late:1"), "team/late:linux", "--format", "oci", "--dest-compress-format", "zstd")
    auth = f'auth {{\nusername = "{USER}"\npassword = "{PASSWORD}"\n}}'
    text = JOB.format(name="late", image=f"{PRIVATE}/team/late:${{attr.kernel.name}}", config=auth)
    with nomad_cluster.submitted(text) as job:
        nomad_cluster.require(BatchCompleted(job), within=240)


def test_hosts_cannot_change_images(nomad_cluster: Cluster, nomad_registry: Registry, tmp_path: Path) -> None:
    nomad_registry.load(saying(tmp_path, "ghcr.io/x/kept:1"))
    host = nomad_cluster.clients[0]
    pushed = host.run("docker pull ghcr.io/x/kept:1 && docker push ghcr.io/x/kept:1", sudo=True, check=False)
    assert "hosts of the embedded EC2 cannot push images" in pushed.stderr


@pytest.mark.parametrize("source", ["engine", "registry"])
def test_job_run_loads_the_image(
    nomad_cluster: Cluster, engine: Path, upstream: Upstream, tmp_path: Path, source: str
) -> None:
    image = f"from-{source}:7"
    archive = saying(engine if source == "engine" else tmp_path, image)
    if source == "registry":
        upstream.push(archive, f"library/{image}")
    (tmp_path / "job.hcl").write_text(JOB.format(name=source, image=image, config=""))
    at = ("--name", nomad_cluster.run_id)
    try:
        ran = call("job", "run", str(tmp_path / "job.hcl"), "--timeout", "240", *at)
        assert ran.exit_code == 0, ran.output
        assert {"engine": "from this machine's Podman", "registry": "from docker.io"}[source] in ran.stderr
    finally:
        call("job", "stop", "--purge", source, *at)


@pytest.mark.usefixtures("engine")
def test_unknown_image_has_the_reason_of_each_source(nomad_cluster: Cluster) -> None:
    loaded = call("image", "load", "nowhere:1", "--name", nomad_cluster.run_id)
    assert loaded.exit_code == 1
    for words in ("found no image nowhere:1", "docker: no daemon", "podman: cat:", "does not have the image"):
        assert words in loaded.stderr


@pytest.fixture(scope="module")
def with_egress(upstream: Upstream, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Box, Box]]:
    """Two hosts with Docker and without agents, in a cloud whose pulls go to `upstream`."""
    cache, region = Cache(), "us-east-1"
    agents = get_agents(Settings.load(environ={}), progress=print)
    below = image_builder.agents_image(cache, image_builder.base(cache, print), agents, region=region, progress=print)
    image = docker_image(cache, below.image_id, below.layers, region=region, progress=print)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in upstream.variables.items():
            patch.setenv(name, value)
        cloud = EmbeddedEc2.start(region=region, images=[image], egress=True)
    with cloud:
        launch = Launch(cloud, tmp_path_factory.mktemp("key"), ImageId=image.image_id)
        with launch() as one, launch() as other:
            for box in (one, other):
                box.await_status_ok()
                box.run("systemctl start docker")
            yield one, other


def test_hosts_share_one_download(with_egress: tuple[Box, Box], upstream: Upstream, tmp_path: Path) -> None:
    name = f"shared:{secrets.token_hex(4)}"  # not in this machine's cache
    upstream.push(saying(tmp_path, name), f"library/{name}")
    with ThreadPoolExecutor() as pool:
        printed = list(pool.map(lambda box: box.run(f"docker run --rm --network none {name}"), with_egress))
    assert printed == [name, name]
    with_egress[0].run(f"docker rmi {name} && docker pull {name}")
    assert upstream.kinds("library/shared").count("blobs") == 2, "expected the config and the layer, once"


def test_index_is_pulled_by_digest(with_egress: tuple[Box, Box], upstream: Upstream, tmp_path: Path) -> None:
    archives = {name: saying(tmp_path, f"{name}:1") for name in ("s390x", machine_architecture())}
    digest = upstream.push_index("library/pinned:1", archives)
    assert with_egress[0].run(f"docker run --rm --network none pinned@{digest}") == f"{machine_architecture()}:1"


@pytest.mark.usefixtures("engine")
def test_machines_login_serves_only_the_images_of_jobs(
    with_egress: tuple[Box, Box], upstream: Upstream, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "config.json").write_text(json.dumps({"auths": {PRIVATE: {"auth": LOGIN}}}))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("named", "secret"):
        upstream.push(saying(tmp_path, f"{name}:1"), f"team/{name}:1")
    host, target = with_egress[1], EmbeddedTarget(with_egress[1].cloud, own_image="")
    job = {"TaskGroups": [{"Tasks": [{"Driver": "docker", "Config": {"image": f"{PRIVATE}/team/named:1"}}]}]}
    load_job_images(target, job, print)
    assert host.run(f"docker run --rm --network none {PRIVATE}/team/named:1") == "named:1"
    assert "denied access" in host.run(f"docker pull {PRIVATE}/team/secret:1 2>&1 || true")
    on_host = int(host.run(f"docker image inspect --format '{{{{.Size}}}}' {PRIVATE}/team/named:1"))
    assert on_host <= unpacked_size(target, job) < 1.5 * on_host


def test_loaded_image_wins_over_upstream(with_egress: tuple[Box, Box], upstream: Upstream, tmp_path: Path) -> None:
    upstream.push(saying(tmp_path, "theirs:1"), "library/both:1")
    Registry(EmbeddedTarget(with_egress[0].cloud, own_image="")).load(saying(tmp_path, "ours:1"), name="both:1")
    assert with_egress[0].run("docker run --rm --network none both:1") == "ours:1"


def test_private_image_needs_the_hosts_login(with_egress: tuple[Box, Box], upstream: Upstream, tmp_path: Path) -> None:
    image, (one, other) = f"{PRIVATE}/team/private:1", with_egress
    upstream.push(saying(tmp_path, image), "team/private:1")
    one.run(f"echo {PASSWORD} | docker login --username {USER} --password-stdin {PRIVATE}")
    assert one.run(f"docker run --rm --network none {image}") == image
    refusal = other.run(f"docker pull {image} 2>&1 || true")
    assert f"the registry {PRIVATE} denied access: " in refusal


def test_images_are_on_disk_and_end_with_a_killed_cloud(tmp_path: Path) -> None:
    cloud = EmbeddedEc2.start(region="us-east-1", images=[])
    try:
        Registry(EmbeddedTarget(cloud, own_image="")).load(saying(tmp_path, "redis:7"))
        folder = Path(cloud.registry("image_folder")["folder"])
        assert folder.is_relative_to(Cache().root)
        assert len(list(folder.glob("sha256/*"))) == 3
        os.kill(descendants(cloud.warden_pid)[1], signal.SIGKILL)
        eventually("the images to be removed", lambda: not folder.exists())
    finally:
        cloud.close()
