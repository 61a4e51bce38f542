"""The tutorial's repository: a green, a red and a green night, reviews, and nights with Terraform itself."""

import json
import os
import re
import shutil
import xml.etree.ElementTree as ET
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from command_line import call
from commits import commit_all
from earlier_releases import LAST_RELEASE, installed
from opentofu import cli_configuration, get_provider_mirror, get_terraform
from tutorial import with_opentofu, write_tutorial
from workflows import Runner

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.files.git import git
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import accepted_file, add_accepted
from nomad_testkit.results.result import FACT, id_of

WARNINGS = ["acls-disabled", "gossip-unencrypted", "imdsv1", "no-drain", "single-server", "tls-disabled"]
TEMPLATE, CONFIGURATION = "packer/nomad.pkr.hcl", "terraform/main.tf"
START = "systemctl enable --now nomad"
UNITS = r"""for unit in old-name:1d retired:2d; do
      printf '[Service]\nExecStart=/bin/sleep %s\n[Install]\nWantedBy=multi-user.target\n' "$${unit#*:}" \
        > "/etc/systemd/system/$${unit%:*}.service"
      systemctl enable --now "$${unit%:*}"
    done
    """
CHORE = r"""printf '#!/bin/sh\ntrue\n' | tee /usr/local/bin/chore /usr/local/bin/tool
    chmod +x /usr/local/bin/chore /usr/local/bin/tool
    printf '[Service]\nExecStart=/usr/local/bin/chore\n' > /etc/systemd/system/chore.service
    printf '[Timer]\nOnActiveSec=1d\n[Install]\nWantedBy=timers.target\n' > /etc/systemd/system/chore.timer
    systemctl enable --now chore.timer
    : ${var.password}
    """
PASSWORD = "made-up-0f-the-test"
SERVERS = 'resource "aws_autoscaling_group" "servers" {'
JOBS_NOT_RECORDED = "the team's jobs: the baseline is of an earlier release, which did not record that"
UPGRADE = "test_rollout::test_the_upgrade_destroys_nothing"
OWN_TEST = "def test_one_client(nomad_cluster): assert len(nomad_cluster.nomad_clients) == 1"


@pytest.fixture
def runner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Runner]:
    """The CI of the tutorial's repository."""
    write_tutorial(repository := tmp_path / "repository")
    variables = with_opentofu(tmp_path)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    own = {"NOMAD_TESTKIT_CACHE": str(Cache().root), "HOME": str(Path.home()), "NIGHTLY_CULPRIT_TIME": "30m"}
    made = Runner(repository, tmp_path / "m", variables | own | {"GITHUB_BASE_REF": "main"})
    yield made
    shutil.rmtree(made.machine, ignore_errors=True)
    made.cache.unlink(missing_ok=True)


def edit(runner: Runner, name: str, old: str, new: str) -> None:
    file = runner.repository / name
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def night(runner: Runner, *, is_green: bool, **release: Path) -> Any:
    assert runner.night(**release) == is_green, runner.output
    assert "there is nothing to destroy" in runner.output
    verdict = json.loads((runner.checkout / "nomad-artifacts/night.json").read_text())
    assert verdict["releasable"] == is_green
    return verdict


def junit(runner: Runner, path: str) -> list[ET.Element]:
    return ET.parse(runner.checkout / "nomad-artifacts/junit.xml").findall(path)


def warnings(runner: Runner) -> list[str]:
    return sorted(one.attrib["value"].split()[0] for one in junit(runner, ".//property[@name='warning']"))


def stored(runner: Runner) -> set[str]:
    return {path.name for path in runner.kept.glob("state/images/ami-*")}


def set_up(runner: Runner) -> None:
    """Run `init`, and add a test, some units, a timer and a secret."""
    assert call("init", str(runner.repository)).exit_code == 0
    (runner.repository / "test_ours.py").write_text(OWN_TEST)
    edit(runner, "pytest.ini", "nomad_servers", "nomad_tests = test_ours.py\nnomad_servers")
    edit(runner, CONFIGURATION, START, UNITS + CHORE + START)
    variable = f'variable "password" {{\n  default = "{PASSWORD}"\n  sensitive = true\n}}\n'
    (runner.repository / "terraform/password.tf").write_text(variable)


def test_a_red_and_a_green_night_follow_one_of_the_last_release(runner: Runner, tmp_path: Path) -> None:
    set_up(runner)
    good = night(runner, is_green=True, venv=installed(LAST_RELEASE, tmp_path).programs.parent)
    assert warnings(runner) == WARNINGS

    edit(runner, TEMPLATE, "KillMode=process\n", "KillMode=process\n      ProtectSystem=strict\n")
    red = night(runner, is_green=False)
    assert red["culprits"] == ["/etc/systemd/system/nomad.service"]
    assert [one["accept"] for one in red["failures"]] == [None]
    assert stored(runner) == {good["ami"], red["ami"]}
    assert os.path.samefile(*runner.kept.glob("state/images/*/root/usr/bin/bash"))  # noqa: PTH121

    edit(runner, TEMPLATE, "      ProtectSystem=strict\n", "")
    harmless = "echo 'client { reserved { memory = 128 } }' > /etc/nomad.d/reserved.hcl"
    edit(runner, CONFIGURATION, START, f"{harmless}\n    {START}")
    edit(runner, CONFIGURATION, "old-name:1d retired:2d", "new-name:1d")
    subject, values = "units: retired.service", ("on nomad_clients: is gone", "on nomad_servers: is gone")
    add_accepted(accepted_file(runner.repository), [Accepted(id_of(FACT, subject), values, "Unused.", None, subject)])
    commit_all(runner.repository)
    again = night(runner, is_green=True)
    assert [one["state"] for one in again["acceptances"]] == ["used"]
    assert "the name of old-name.service" in str(again["changes"])
    assert (again["from_ami"], again["losses"]) == (good["ami"], [])
    assert again["not_compared"] == [JOBS_NOT_RECORDED]
    assert "Client.Reserved.MemoryMB" in str(again["changes"])
    assert (warnings(runner), stored(runner)) == (WARNINGS, {again["ami"]})
    outcomes = {one["subject"]: one["outcome"] for one in again["results"]}
    assert outcomes[UPGRADE] == outcomes["test_ours.py::test_one_client"] == "passed"
    of_views = [one for one in again["changes"] if one["group"] in ("the AMI", "the configuration")]
    assert {one["key"] for one in of_views} == {"a part of user_data"}
    assert harmless in of_views[0]["new"]
    assert re.search(r"reserved\.memory .*128", again["changed"][0])


def push_to_main(runner: Runner) -> None:
    commit_all(runner.repository)
    git(runner.repository, "update-ref", "refs/remotes/origin/main", "HEAD")


def test_a_review_without_a_night_tests_its_base(runner: Runner) -> None:
    assert call("init", str(runner.repository)).exit_code == 0
    push_to_main(runner)
    edit(runner, CONFIGURATION, "  ingress {", '  ingress {\n    cidr_blocks = ["0.0.0.0/0"]')
    red = review(runner, is_green=False, reuses_base=False)
    assert (runner.checkout / "nomad-artifacts/base/report.html").exists()
    assert any("is now allowed from 0.0.0.0/0" in one["cause"] for one in red["failures"])
    assert red["not_compared"] == []
    line = (runner.repository / CONFIGURATION).read_text().splitlines().index("  ingress {") + 2
    assert red["culprits"] == [f"{CONFIGURATION}:{line}"]


@pytest.mark.extensive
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
    assert {"build", "ami", "basics", "reboot"} <= set(green["review"]["left_to_night"])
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


@pytest.mark.extensive
@pytest.mark.parametrize("version", ["1.11.4", "1.15.5"])
def test_terraform_itself_rolls_out(
    version: str, runner: Runner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    providers = get_provider_mirror(Cache(), print) / "registry.opentofu.org"
    shutil.copytree(providers, tmp_path / "mirror/registry.terraform.io")
    cli_configuration(tmp_path / "mirror", tmp_path)
    monkeypatch.setenv("PATH", f"{get_terraform(Cache(), print, version).parent}:{os.environ['PATH']}")
    (runner.repository / "terraform/versions.tf").write_text(f'terraform {{ required_version = "{version}" }}\n')
    edit(runner, "pytest.ini", "nomad_servers = 1\nnomad_clients = 1", "nomad_servers = 3\nnomad_clients = 2")
    assert call("init", str(runner.repository)).exit_code == 0
    assert f'TOOLS: "terraform/{version}"' in (runner.repository / ".github/workflows/nomad.yml").read_text()

    first, second = (night(runner, is_green=True) for _ in range(2))
    assert second["from_ami"] == first["ami"]
    assert f"with Terraform {version}" in runner.output
    (rollout,) = [case for case in junit(runner, ".//testcase") if "replaces_the_old_one" in case.attrib["name"]]
    assert rollout.find("skipped") is None


@pytest.mark.extensive
def test_servers_that_are_instances_are_replaced_one_at_a_time(
    runner: Runner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two of them depend on the third, and get a new address."""
    monkeypatch.chdir(runner.repository)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(runner.machine))
    same = 'ami = var.ami_id\nlaunch_template { id = aws_launch_template.nomad["server"].id }\n'
    same += 'tags = { Role = "server" }\nlifecycle { ignore_changes = [user_data] }\n'
    instances = f'resource "aws_instance" "seed" {{\n{same}}}\n'
    instances += f'resource "aws_instance" "others" {{\n{same}count = 2\ndepends_on = [aws_instance.seed]\n}}'
    Path(CONFIGURATION).write_text(re.sub(rf"(?ms){SERVERS}.*?^}}", instances, Path(CONFIGURATION).read_text()))
    edit(runner, CONFIGURATION, "var.num_servers", "3")
    edit(runner, "pytest.ini", "nomad_servers = 1", "")
    old = shutil.copytree("terraform", tmp_path / "old")
    moved = "moved {\n from = aws_instance.others\n to = aws_instance.followers\n}\n"
    edit(runner, CONFIGURATION, 'resource "aws_instance" "others"', f'{moved}resource "aws_instance" "followers"')
    ami = call("ami", "build").stdout.strip()
    result = call("nightly", "--suite=rollout", "--culprit-time=0", f"--from-ami={ami}", f"--from-infrastructure={old}")
    assert (result.exit_code, "no rollout" in result.stdout) == (0, False), result.stdout
    assert "warning: a plain apply would take the servers down at once" in result.stdout
