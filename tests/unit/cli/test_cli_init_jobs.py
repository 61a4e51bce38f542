"""`init` in a repository that has jobs, and no hosts on AWS.

Jobs in JSON need no parser; tests/journeys/reviews has HCL.
"""

import json
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.commits import save

from nomad_testkit import Example
from nomad_testkit.nightly.preflight import preflight
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Request
from nomad_testkit.onboarding import job_cluster
from nomad_testkit.onboarding.obstacles import declared_cluster, night

pytestmark = pytest.mark.ci


def job(name, driver="docker", task=None, **fields):
    group = {"Name": "g", "Tasks": [{"Name": "t", "Driver": driver, **(task or {})}]}
    return {f"jobs/{name}.nomad.json": json.dumps({"ID": name, "TaskGroups": [group], **fields})}


@pytest.fixture(autouse=True)
def parser(tmp_path, monkeypatch):
    def use(found):
        for module in (job_cluster, declared_cluster):
            monkeypatch.setattr(module, "find_nomad", lambda *_: found)

    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    (folder := tmp_path / "repository").mkdir()
    monkeypatch.chdir(folder)
    use(Path("/bin/false"))
    return use


def init(files, *options):
    save(files)
    return json_answer("init", *options)


@pytest.mark.parametrize(
    "others",
    [
        {},
        {"site.yml": "- hosts: all"},
        {"main.tf": 'resource "hcloud_server" "nomad" {}\nresource "aws_route53_record" "a" {}'},
    ],
    ids=["nothing", "Ansible", "another cloud"],
)
def test_it_declares_a_cluster_and_writes_a_review(others):
    answer = init(job("web", NodePool="front") | others)
    assert (answer["example"], answer["obstacles"]) == ("./my-cluster", [])
    assert "nomad-testkit review" in Path(".github/workflows/nomad-review.yml").read_text()
    assert Example.load(Path("my-cluster")).groups == ("servers", "front")
    assert any("nomad_nomad_version" in note for note in answer["notes"])


def test_a_later_init_writes_nothing_and_prints_what_a_new_job_is_missing():
    init(job("web"))
    again = init(job("batch", "raw_exec"))
    (obstacle,) = again["obstacles"]
    assert (again["files"], obstacle["kind"]) == ([], "job-misfit")
    assert 'drivers = ["docker", "raw_exec"]' in obstacle["remedies"][0]["lines"]


def test_what_it_cannot_provide_is_listed_and_stops_no_night():
    init(job("web") | job("app", "java") | job("tool", task={"Artifacts": [{"GetterSource": "https://a.example"}]}))
    text = call("init").stdout
    assert "./jobs/app.nomad.json: the test's hosts do not have the driver java" in text
    assert "1 job with artifacts to download: ./jobs/tool.nomad.json" in text
    assert text.endswith("next: nomad-testkit nightly\n")


def test_without_nomad_it_declares_one_client_and_says_so(parser):
    parser("there is none")
    assert [one["kind"] for one in init(job("web", NodePool="front"))["obstacles"]] == ["job-parser"]
    assert Example.load(Path("my-cluster")).groups == ("servers", "dc1")


@pytest.mark.parametrize(
    ("files", "options"),
    [({}, ["--example", "nomad-consul-docker-cluster"]), ({"pytest.ini": "[pytest]\nnomad_jobs = jobs\n"}, [])],
)
def test_a_chosen_example_and_earlier_settings_get_no_declaration(files, options):
    assert "conftest.py" in init(job("web") | files, *options)["files"]
    assert Example.load(Path("my-cluster")).declared is None


@pytest.mark.parametrize(
    ("example", "builds", "suites"),
    [
        ("./my-cluster", False, "compare colocated"),
        ("nomad-consul-docker-cluster", False, "rollout compare audit colocated basics reboot"),
        ("nomad-consul-colocated-cluster", True, "ami rollout compare audit colocated basics reboot"),
    ],
)
def test_a_night_builds_only_what_can_run_the_example(example, builds, suites):
    init(job("web"))
    Path("pytest.ini").write_text(f"[pytest]\nnomad_infrastructure = {example}\nnomad_boot = false\n")
    plan = preflight(read_project(Request()), (), print)
    assert (bool(plan.recipes), list(plan.suites)) == (builds, suites.split())
