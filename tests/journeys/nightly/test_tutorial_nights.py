"""The tutorial's repository: a green, a red and a green night, and nights with Terraform itself."""

import os
import re
import shutil
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest
from support.archive.earlier_releases import LAST_RELEASE, installed
from support.command_line import call
from support.commits import commit_all
from support.labs.opentofu import cli_configuration, get_provider_mirror, get_terraform
from support.labs.tutorial_ci import CONFIGURATION, SERVERS, START, TEMPLATE, UPGRADE, edit, night, set_up, stored
from support.labs.workflows import Runner

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import accepted_file, add_accepted
from nomad_testkit.results.result import FACT, id_of

WARNINGS = ["acls-disabled", "gossip-unencrypted", "imdsv1", "no-drain", "tls-disabled"]


def junit(runner: Runner, path: str) -> list[ET.Element]:
    return ET.parse(runner.checkout / "nomad-artifacts/junit.xml").findall(path)


def warnings(runner: Runner) -> list[str]:
    return sorted(one.attrib["value"].split()[0] for one in junit(runner, ".//property[@name='warning']"))


def _have_a_red_night_and_repair(runner: Runner, good_ami: str) -> None:
    edit(runner, TEMPLATE, "KillMode=process\n", "KillMode=process\n      ProtectSystem=strict\n")
    red = night(runner, is_green=False)
    assert red["culprits"] == ["/etc/systemd/system/nomad.service"]
    assert [one["accept"] for one in red["failures"]] == [None]
    assert stored(runner) == {good_ami, red["ami"]}
    assert os.path.samefile(*runner.kept.glob("state/images/*/root/usr/bin/bash"))  # noqa: PTH121
    edit(runner, TEMPLATE, "      ProtectSystem=strict\n", "")


def test_a_red_and_a_green_night_follow_one_of_the_last_release(runner: Runner, tmp_path: Path) -> None:
    set_up(runner)
    commit_all(runner.repository)
    good = night(runner, is_green=True, venv=installed(LAST_RELEASE, tmp_path).programs.parent)
    assert warnings(runner) == WARNINGS
    _have_a_red_night_and_repair(runner, good["ami"])

    harmless = "echo 'client { reserved { memory = 128 } }' > /etc/nomad.d/reserved.hcl"
    edit(runner, CONFIGURATION, START, f"{harmless}\n    {START}")
    edit(runner, CONFIGURATION, "old-name:1d retired:2d", "new-name:1d")
    subject, values = "units: retired.service", ("on nomad_clients: is gone", "on nomad_servers: is gone")
    add_accepted(accepted_file(runner.repository), [Accepted(id_of(FACT, subject), values, "Unused.", None, subject)])
    commit_all(runner.repository)
    again = night(runner, is_green=True)
    assert [one["state"] for one in again["acceptances"]] == ["used"]
    assert "the name of old-name.service" in str(again["changes"])
    assert (again["from_amis"].get("default"), again["losses"]) == (good["ami"], [])
    assert again["not_compared"] == []
    assert "Client.Reserved.MemoryMB" in str(again["changes"])
    assert (warnings(runner), stored(runner)) == (WARNINGS, {again["ami"]})
    outcomes = {one["subject"]: one["outcome"] for one in again["results"]}
    assert outcomes[UPGRADE] == outcomes["test_ours.py::test_one_client"] == "passed"
    # The AMI may differ too, since each release makes its own base image.
    of_views = [one for one in again["changes"] if one["group"] == "the configuration"]
    assert {one["key"] for one in of_views} == {"a part of user_data"}
    assert harmless in of_views[0]["new"]
    assert any(re.search(r"reserved\.memory .*128", line) for line in again["changed"])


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
    assert second["from_amis"].get("default") == first["ami"]
    assert f"with Terraform {version}" in (runner.checkout / "nomad-artifacts/pytest.log").read_text()
    (rollout,) = [case for case in junit(runner, ".//testcase") if "replaces_the_old_one" in case.attrib["name"]]
    assert rollout.find("skipped") is None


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
