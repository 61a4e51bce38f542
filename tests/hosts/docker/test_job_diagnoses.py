"""Common mistakes in a project's Docker and Vault jobs are named, and its fixtures provide images and secrets."""

import re
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
from support.cases.team_jobs import BATCH, job, template, written
from support.labs.container_images import busybox_archive

from nomad_testkit import Cluster, Settings
from nomad_testkit.errors import CheckFailed
from nomad_testkit.events import JobEvent, listen
from nomad_testkit.operations.vault import Vault
from nomad_testkit.scenarios.jobs.verdicts import require_working, surviving
from nomad_testkit.scenarios.reboot.hosts import reboot_clients
from nomad_testkit.suite.own_jobs import job_options, provided_jobs
from nomad_testkit.targets.embedded.registry import Registry

JOB = """
job "%(name)s" {
  group "g" {
    update {
      min_healthy_time = "1s"
      healthy_deadline = "%(deadline)s"
    }
    network {
      mode = "%(mode)s"
      port "http" { to = 8080 }
    }
    service {
      name = "${JOB}"
      port = "http"
      check {
        type     = "http"
        path     = "/hostname"
        interval = "2s"
        timeout  = "30s"
      }
    }
    task "t" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image = "team/web:1"
        args  = ["httpd", "-f", "-h", "/etc", "-p", "%(bind)s"]
        %(config)s
      }
      %(task)s
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"""
SECRET = 'template {\n data = "{{ with secret \\"secret/data/%s\\" }}{{ end }}"\n destination = "secrets/word"\n}'
SOUND = {"mode": "bridge", "bind": "8080", "config": "", "task": "", "deadline": "10s"}
CASES = {
    "sound": ({"task": "vault {}\n" + SECRET % "default/sound", "deadline": "5m"}, "works", "responds to other hosts"),
    "loopback": ({"bind": "127.0.0.1:8080"}, "fails", "only on 127.0.0.1:8080"),
    "two-bridges": ({"config": 'network_mode = "bridge"'}, "fails", "remove network_mode"),
    "ports-forgotten": ({"mode": "host"}, "fails", 'add ports = ["http"]'),
    "policies": (
        {"task": 'vault {\n policies = ["shared"]\n}\n' + SECRET % "shared", "deadline": "5m"},
        "not judged",
        'policies = ["shared"], which Nomad ignores',
    ),
}


@pytest.fixture(scope="module")
def nomad_registry(nomad_registry: Registry, tmp_path_factory: pytest.TempPathFactory) -> Registry:
    nomad_registry.load(busybox_archive(tmp_path_factory.mktemp("image"), "team/web:1"))
    return nomad_registry


@pytest.fixture
def nomad_vault(nomad_vault: Vault) -> Vault:
    for path in ("default/sound", "shared"):
        nomad_vault.write(f"secret/data/{path}", word="wintergreen")
    return nomad_vault


def test_each_mistake_is_named(nomad_cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    for name, (changes, _, _) in CASES.items():
        (tmp_path / f"{name}.nomad").write_text(JOB % {**SOUND, **changes, "name": name})
    events: list[object] = []
    request.addfinalizer(listen(events.append))
    with pytest.raises(CheckFailed, match=r"^3 jobs fail"):
        require_working(nomad_cluster, provided_jobs(request, nomad_cluster, Settings(jobs=(tmp_path,))), settle=2)
    rows = {event.job: event for event in events if isinstance(event, JobEvent)}
    assert not [
        rows[name]
        for name, (_, state, why) in CASES.items()
        if state != rows[name].after or why not in rows[name].cause
    ]


def test_a_missing_secret_has_its_line_or_gets_a_placeholder(
    nomad_cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    reads = template('{{ with secret "team-v2/db" }}{{ .Data.data.word }}{{ end }}')
    block = 'secret "api" {\n provider = "vault"\n path = "kv/api"\n config {\n engine = "kv_v2"\n}\n}\n'
    block += 'env {\n TOKEN = "${secret.api.token}"\n}\n'
    script = "grep -qx 1 /local/rendered && env | grep -qx TOKEN=1"
    text = job("reader", script, top=BATCH, more=f"vault {{}}\n{block}{reads}")
    written(tmp_path, {"reader": text.replace('"raw_exec"\n config {', '"docker"\n config {\n image = "team/web:1"')})
    settings = Settings(jobs=(tmp_path,))
    jobs = provided_jobs(request, nomad_cluster, settings)
    with pytest.raises(CheckFailed, match=re.escape('nomad_vault.write("team-v2/data/db", **{"word": "VALUE"})')):
        require_working(nomad_cluster, jobs, options=job_options(request, settings, jobs))
    require_working(nomad_cluster, jobs, options=job_options(request, replace(settings, job_placeholders=True), jobs))


def test_the_loss_of_a_containers_mount_is_a_warning(
    nomad_cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    config = 'volumes = ["/srv/kept:/a", "/srv/lost:/b", "/var/log:/c"]\nmount {\n source = "named"\n target = "/d"\n}'
    (tmp_path / "web.nomad").write_text(JOB % {**SOUND, "name": "web", "config": config, "deadline": "5m"})
    jobs = provided_jobs(request, nomad_cluster, Settings(jobs=(tmp_path,)))
    with surviving(nomad_cluster, "change", jobs, settle=1) as proved:
        for host in nomad_cluster.clients:
            host.run("rm -f /srv/lost/.nomad-testkit-* && ! ls /var/log/.nomad-testkit-*", sudo=True)
        proved.verify()
    (row,) = proved.rows
    assert row.notes == ["it kept the data in the mount of /srv/kept and the mount of named"]
    assert ["has lost the data in the mount of /srv/lost" in warning for warning in row.warnings] == [True]
    assert not any(host.run("ls -A /srv/kept", check=False).stdout for host in nomad_cluster.clients)


@pytest.mark.parametrize("cleans_up", [True, False], ids=["as installed", "without the cleanup"])
def test_a_bridge_network_survives_a_reboot_or_is_missed(
    nomad_cluster: Cluster, tmp_path: Path, request: pytest.FixtureRequest, cleans_up: bool
) -> None:
    """Debian 12's CNI plugins are too old for Nomad to notice the loss by itself."""
    client = nomad_cluster.clients[0]
    here = f'constraint {{\n attribute = "${{node.unique.name}}"\n value = "{client.instance_id}"\n}}'
    task = f'{here}\nrestart {{\n delay = "1s"\n}}'
    (tmp_path / "web.nomad").write_text(JOB % {**SOUND, "name": "web", "task": task, "deadline": "5m"})
    jobs = provided_jobs(request, nomad_cluster, Settings(jobs=(tmp_path,)))
    if not cleans_up:
        client.run("systemctl disable nomad-pause-cleanup", sudo=True)
        request.addfinalizer(lambda: client.run("systemctl enable nomad-pause-cleanup", sudo=True))
    with surviving(nomad_cluster, "reboot", jobs, settle=2, within=180 if cleans_up else 60) as proved:
        reboot_clients(nomad_cluster, [client], within=300)
        with nullcontext() if cleans_up else pytest.raises(CheckFailed, match="bridge network is gone"):
            proved.verify()
