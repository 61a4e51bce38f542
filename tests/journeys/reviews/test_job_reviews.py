"""A repository that has only jobs: `init`, and then reviews without any edit of what it has written."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.commits import commit_all, save
from support.fakes.upstream_registry import upstream_registry
from support.labs.container_images import busybox_archive

from nomad_testkit import Example, Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget

IMAGE = "quay.io/team/web:1"
JOB = """job "NAME" {
  datacenters = ["home"]
  TOP
  group "main" {
    GROUP
    task "main" {
      driver = "docker"
      config {
        image = "quay.io/team/web:1"
        args  = ["sh", "-c", "COMMAND"]
        CONFIG
      }
      template {
        data        = "hello"
        destination = "local/index.html"
      }
      kill_timeout = "1s"
    }
  }
}
"""
SERVICE = """network {
      port "http" { to = 8080 }
    }
    service {
      provider = "nomad"
      name     = "NAME"
      port     = "http"
      check {
        type     = "http"
        path     = "/"
        interval = "2s"
        timeout  = "1s"
      }
    }"""


def job(name, *, top="", group="", command="sleep 99999", config=""):
    parts = {"TOP": top, "GROUP": group, "COMMAND": command, "CONFIG": config, "NAME": name}
    text = JOB
    for mark, part in parts.items():
        text = text.replace(mark, part)
    return text


def web(name):
    return job(name, group=SERVICE, command="httpd -f -p 8080 -h /local", config='ports = ["http"]')


def store(name):
    role = 'constraint {\n attribute = "${meta.role}"\n value = "storage"\n }'
    return job(name, top=role, group='volume "data" {\n type = "host"\n source = "store-data"\n }')


def on_port(name):
    network = 'network {\n port "main" {\n static = 7000\n host_network = "inner"\n }\n }'
    return job(name, top='type = "batch"' if name == "batch" else "", group=network, command=COMMANDS[name])


COMMANDS = {"daemon": "sleep 99999", "batch": "true"}
JOBS = {
    "web": web("web"),
    "front": job("front").replace('"hello"', '"{{ range nomadService \\"web\\" }}{{ .Port }}{{ end }}"'),
    "store": store("store"),
    "worker": job("worker", top='node_pool = "workers"\n namespace = "ops"'),
    **{name: on_port(name) for name in COMMANDS},
}


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs a command in a repository that `init` has set up, with one image in a registry that it can reach."""
    with EmbeddedTarget.open(Settings(), progress=print) as target:  # the registry's proxy serves no packages
        target.own_image_for(Example.load("nomad-consul-docker-cluster"))
    (repository := tmp_path / "team").mkdir()
    monkeypatch.chdir(repository)
    with upstream_registry(tmp_path) as upstream:
        upstream.push(busybox_archive(tmp_path, IMAGE), IMAGE.partition("/")[2])

        def run(*arguments, variables=upstream.variables):
            environ = {**os.environ, **variables, "NOMAD_TESTKIT_STATE": str(tmp_path / "state")}
            command = [sys.executable, "-m", "nomad_testkit", *arguments]
            return subprocess.run(command, env=environ, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

        save({f"jobs/{name}.nomad.hcl": text for name, text in JOBS.items()})
        commit_all(repository)
        assert "6 of 6 job files fit" in (ended := run("init", variables={})).stdout, ended.stdout
        commit_all(repository, then_branch="change")
        yield run


def verdict():
    return json.loads(Path("nomad-artifacts/night.json").read_text())


def causes():
    return {one["results"][0]["subject"]: one["cause"] for one in verdict()["failures"]}


@pytest.mark.ci
def test_a_review_submits_its_jobs_as_updates_and_names_each_mistake(run):
    save({"jobs/web.nomad.hcl": f"# Only a comment.\n{JOBS['web']}"})
    ended = run("review", "--base", "main")
    assert (ended.returncode, "launching the hosts" in ended.stdout) == (0, False), ended.stdout

    mistakes = {
        "tag": job("tag").replace("web:1", "web:l"),
        "volume": store("volume").replace("store-data", "store-date"),
        "meta": store("meta").replace("meta.role", "meta.rol"),
        "key": web("key").replace("ports =", "port ="),
        "function": job("function").replace('"hello"', '"{{ envv 1 }}"'),
        "command": job("command").replace('"sh"', '"shh"'),
        "podman": job("podman").replace('"docker"', '"podman"'),
        "web": JOBS["web"].replace("hello", 'hi {{ if nomadVarExists \\"nomad/jobs/wbe\\" }}you{{ end }}'),
        "daemon": JOBS["daemon"].replace("99999", "88888").replace("  group", "update {\n canary = 1\n}\n  group"),
        "worker": JOBS["worker"].replace("  group", 'type = "system"\n  group'),
    }
    save({f"jobs/{name}.nomad.hcl": text for name, text in mistakes.items()})
    ended = run("review", "--base", "main")
    assert ended.returncode == 1, ended.stdout
    assert not Path("nomad-artifacts/base").exists()
    expected = {
        "daemon": "Nomad cannot place its update",
        "worker in ops": 'Nomad refuses its update: cannot update job from type "service" to "system"',
        "tag": "the registry quay.io does not have the image quay.io/team/web:l",
        "volume": "missing the host volume store-date; did you mean store-data?",
        "meta": "missing ${meta.rol} = storage; did you mean role?",
        "key": 'No argument or block type is named "port"',
        "function": 'function "envv" not defined',
        "command": '"shh": executable file not found',
        "podman": "is new or changed, and cannot be judged: the test's hosts do not have the driver podman",
        "the variable nomad/jobs/wbe": "job web newly reads the variable nomad/jobs/wbe, which nothing provides",
    }
    assert {name: expected.get(name, "?") in cause for name, cause in causes().items()} == dict.fromkeys(
        expected, True
    ), causes()
    assert 'host_volumes = ["store-data", "store-date"]' in "".join(one["remedy"] for one in verdict()["failures"])
    assert verdict()["review"]["left_to_night"] == ["job batch", "job store"]
    assert {"job front", "job web"} <= {f"{one['kind']} {one['subject']}" for one in verdict()["results"]}
    status = subprocess.run(["git", "status", "--porcelain"], capture_output=True, text=True, check=True)
    assert "nomad-artifacts" not in status.stdout


def test_a_first_night_that_judges_no_job_is_red_until_that_is_accepted(run):
    proxy = "http://127.0.0.1:1"
    offline = {"HTTPS_PROXY": proxy, "https_proxy": proxy, "NO_PROXY": "", "no_proxy": ""}
    ended = run("nightly", variables=offline)
    assert (ended.returncode, causes()["the jobs"]) == (1, "0 of 6 jobs judged"), ended.stdout
    assert "failed: nothing broke, but 6 jobs cannot be judged" in ended.stdout
    assert run("accept", "--all", "--reason", "There is no registry.").returncode == 0
    assert (ended := run("nightly", variables=offline)).returncode == 0, ended.stdout


def test_a_job_is_not_blamed_for_one_that_was_left_out(run):
    """Nothing in the file of one shows that it needs the other's port."""
    on_host = 'network_mode = "host"'
    server = store("server").replace("sleep 99999", "httpd -f -p 7100 -h /local").replace("args ", f"{on_host}\nargs ")
    save({"jobs/server.nomad.hcl": server})
    subprocess.run(["git", "switch", "-q", "main"], check=True)
    commit_all(Path(), then_branch="change")
    calls = "for i in 1 2 3 4 5 6 7 8; do wget -qO- 127.0.0.1:7100 && exec sleep 99999; sleep 1; done; exit 1"
    save({"jobs/caller.nomad.hcl": store("caller").replace("sleep 99999", calls).replace("args ", f"{on_host}\nargs ")})
    assert "passed: 1 of 1 job worked" in (ended := run("review", "--base", "main")).stdout, ended.stdout
