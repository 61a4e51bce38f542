"""Build, deploy and delete AMIs on the command line, and find out that their cloud is gone."""

import json
import os
import signal
from collections.abc import Iterator

import pytest
from support.command_line import call, json_answer
from support.labs.pytest_runs import Project, supervisors_of

from nomad_testkit.runs.run import Run
from nomad_testkit.targets.embedded.imported import images_path


@pytest.fixture
def project(project: Project) -> Iterator[Project]:
    with project.commands():
        yield project


@pytest.mark.ci
def test_a_built_ami_needs_no_cloud_and_its_hosts_outlive_it(project: Project) -> None:
    build = project.start_module("nomad_testkit", "ami", "build")
    assert build.await_end() == 0, build.text
    ami = build.text.splitlines()[-1]
    (listed,) = json_answer("ami", "list")["amis"]
    assert (listed["ami"], listed["state"], listed["target"]) == (ami, "available", "embedded")
    assert listed["name"].startswith("nomad-consul-nt-")
    assert Run.every() == []

    options = ("--ami", ami, "--servers", "1", "--clients", "1", "--name", "dev", "--region", "eu-west-1")
    up = project.start_module("nomad_testkit", "up", "nomad-consul-colocated-cluster", *options)
    assert up.await_end() == 0, up.text
    hosts = Run.find("dev").description()["hosts"]
    assert {host["image_id"] for host in hosts} == {ami}
    assert "eu-west-1" in json.dumps(hosts)  # an option that takes effect when a cloud starts

    assert "its files stay" in call("ami", "delete", ami).stdout
    assert json_answer("ami", "list") == {"amis": []}
    assert json_answer("check")["holds"] is True
    assert call("down", "dev").exit_code == 0
    assert list(images_path().iterdir()) == []


def test_a_cluster_with_a_killed_cloud_is_reported_gone_and_removed(project: Project) -> None:
    options = ("--servers", "1", "--clients", "0", "--name", "dev")
    up = project.start_module("nomad_testkit", "up", "nomad-consul-colocated-cluster", *options)
    assert up.await_end() == 0, up.text
    assert json_answer("check")["holds"] is True  # without clients, too
    os.kill(supervisors_of(project.warden())[-1], signal.SIGKILL)
    (found,) = json_answer("status", exits=1)["runs"]
    assert (found["state"], found["hosts"]) == ("gone", [])
    assert call("status", "dev").exit_code == 1
    result = call("ssh", "servers-0", "true")
    assert (result.exit_code, "is gone with its embedded EC2" in result.stderr) == (1, True), result.stderr
    result = call("down", "dev")
    assert (result.exit_code, "has ended already" in result.stdout) == (0, True), result.output
    assert Run.every() == []
