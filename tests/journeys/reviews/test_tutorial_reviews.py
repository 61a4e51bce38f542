"""Reviews of the tutorial's repository, by the workflow that `init` writes."""

import json
from typing import Any

import pytest
from support.command_line import call
from support.commits import commit_all
from support.labs.tutorial_ci import CONFIGURATION, PASSWORD, SERVERS, UPGRADE, edit, night, set_up, stored
from support.labs.workflows import Runner

from nomad_testkit.deployment.keyring import HELD
from nomad_testkit.files.git import git


def push_to_main(runner: Runner) -> None:
    commit_all(runner.repository)
    git(runner.repository, "update-ref", "refs/remotes/origin/main", "HEAD")


@pytest.mark.ci
def test_a_review_without_a_night_tests_its_base(runner: Runner) -> None:
    assert call("init", str(runner.repository)).exit_code == 0
    push_to_main(runner)
    edit(runner, CONFIGURATION, "  ingress {", '  ingress {\n    cidr_blocks = ["0.0.0.0/0"]')
    runner.environment = {**runner.environment, "NIGHTLY_CULPRIT_TIME": "0"}  # the next test has the search
    red = review(runner, is_green=False, reuses_base=False)
    assert (runner.checkout / "nomad-artifacts/base/report.html").exists()
    assert any("is now allowed from 0.0.0.0/0" in one["cause"] for one in red["failures"])
    assert red["not_compared"] == []
    assert HELD in red["substitutions"]


def test_a_green_and_a_red_review_reuse_a_night(runner: Runner) -> None:
    set_up(runner)
    push_to_main(runner)
    _a_change_around_the_hosts_is_green(runner, night(runner, is_green=True)["ami"])
    _a_change_of_the_module_is_red(runner)


def review(runner: Runner, *, is_green: bool, reuses_base: bool = True) -> Any:
    commit_all(runner.repository, then_branch="change")
    assert runner.night("pull_request") == is_green, runner.output
    assert "there is nothing to destroy" in runner.output
    assert ("reusing the results of origin/main" in runner.output) == reuses_base
    return json.loads((runner.checkout / "nomad-artifacts/night.json").read_text())


def _a_change_around_the_hosts_is_green(runner: Runner, ami: str) -> None:
    edit(runner, CONFIGURATION, "  assume_role_policy", '  description = "Nomad"\n  assume_role_policy')
    green = review(runner, is_green=True)
    assert (green["ami"], green["releasable"], stored(runner)) == (ami, False, {ami})
    assert {"build", "basics", "reboot"} <= set(green["review"]["left_to_night"])
    assert green["review"]["reused"] == ["ami"]
    assert "description" in [one["key"] for one in green["changes"]]
    assert {one["subject"]: one["outcome"] for one in green["results"]}[UPGRADE] == "passed"


def _a_change_of_the_module_is_red(runner: Runner) -> None:
    edit(runner, CONFIGURATION, SERVERS, f'{SERVERS}\n  name = "servers"')
    edit(runner, CONFIGURATION, r"#!/bin/sh\ntrue", "true")
    edit(runner, CONFIGURATION, " /usr/local/bin/tool", "")
    edit(runner, CONFIGURATION, ": ${var.password}", "echo ${var.password}")
    edit(runner, CONFIGURATION, "  ingress {", '  ingress {\n    cidr_blocks = ["0.0.0.0/0"]')
    red = review(runner, is_green=False)
    for cause in (
        "aws_autoscaling_group.servers is replaced because of name, which loses Nomad's quorum",
        "chore.service on nomad_clients changed from succeeding to unable to run",
        "/usr/local/bin/tool is gone",
        "a sensitive variable now appears in /var/log/cloud-init-output.log",
        "is now allowed from 0.0.0.0/0",
    ):
        assert any(cause in one["cause"] for one in red["failures"]), cause
    line = (runner.repository / CONFIGURATION).read_text().splitlines().index(SERVERS) + 2
    assert red["culprits"] == [f"{CONFIGURATION}:{line}"]
    assert f"::error file={CONFIGURATION},line={line}," in runner.output
    assert PASSWORD not in runner.output
    for file in (runner.checkout / "nomad-artifacts").rglob("*.*"):
        assert file.is_dir() or PASSWORD.encode() not in file.read_bytes(), file
