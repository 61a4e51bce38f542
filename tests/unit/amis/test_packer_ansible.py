"""What a build does for Packer's Ansible provisioner. tests/hosts/upstream runs the real one."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from nomad_testkit.amis.packer.adapted import Adapted
from nomad_testkit.amis.packer.ansible import Ansible
from nomad_testkit.amis.packer.choice import Choice
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.private_copy import Changes, private_copy
from nomad_testkit.amis.packer.program import Binary, Template
from nomad_testkit.errors import MISSING
from nomad_testkit.onboarding.project_needs import project_needs
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles

PLAYBOOK = ("ansible-playbook",)


def written(folder: Path, settings: str = "", kind: str = "ansible") -> Path:
    source = 'source "amazon-ebs" "a" {\n  ssh_username = "admin"\n}\n'
    step = f'provisioner "{kind}" {{\n    playbook_file = "play.yml"\n    {settings}\n  }}'
    (path := folder / "a.pkr.hcl").write_text(f'{source}build {{\n  sources = ["source.amazon-ebs.a"]\n  {step}\n}}\n')
    return path


def read(path: Path) -> Ansible:
    return Ansible.of(Outline.read(path), Template(path))


@pytest.fixture(autouse=True)
def as_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)


@pytest.mark.parametrize(
    ("kind", "settings", "expected"),
    [
        ("ansible", "", Ansible(PLAYBOOK, True, "admin")),
        ("ansible", 'user = "ops"', Ansible(PLAYBOOK, True)),
        ("ansible", 'inventory_file = "hosts"', Ansible(PLAYBOOK, True)),
        ("ansible", "use_proxy = false", Ansible(PLAYBOOK, False)),
        ("ansible", 'command = "./run.sh"', Ansible(("./run.sh",), True, "admin")),
        ("ansible", 'only = ["amazon-ebs.a"]', Ansible(PLAYBOOK, True, "admin")),
        ("ansible", 'only = ["qemu.a"]', Ansible()),
        ("ansible", 'except = ["amazon-ebs.a"]', Ansible()),
        ("ansible-local", "", Ansible()),
    ],
)
def test_what_a_template_needs(kind: str, settings: str, expected: Ansible, tmp_path: Path) -> None:
    assert read(written(tmp_path, settings, kind)) == expected


def test_the_default_user_stays_unless_it_is_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert read(written(tmp_path)).user == ""


@pytest.mark.parametrize("legacy", [False, True])
def test_both_kinds_of_copy_specify_the_user(legacy: bool, tmp_path: Path) -> None:
    path = written(tmp_path)
    if legacy:
        document = {"builders": [{"type": "amazon-ebs"}], "provisioners": [{"type": "ansible"}]}
        (path := tmp_path / "a.json").write_text(json.dumps(document))
    adapted = Adapted.of(Template(path), Choice(Binary(Path("packer"), (1, 9, 5))), ansible_user="admin")
    changes = Changes("nt-1", {"run": "nt-1"}, "us-east-1", None, (), ansible_user="admin")
    with adapted.copy(Template(path)) as embedded, private_copy(path, changes) as guarded:
        steps = [step for copy in (embedded.path, guarded) for step in Outline.read(copy).builds[0].steps]
    assert [step.block and step.block.value("user") for step in steps] == ["admin", "admin"]


@pytest.mark.parametrize(
    ("command", "sha1"),
    [("ssh -C 127.0.0.1 true", True), ("sftp [127.0.0.1]", True), ("scp a [127.0.0.1]:b", True), ("ssh host", False)],
)
def test_sha1_is_allowed_only_for_the_proxy_of_an_old_packer(command: str, sha1: bool, tmp_path: Path) -> None:
    program = tmp_path / command.split()[0]
    program.write_text('#!/bin/sh\necho "$@"\n')
    program.chmod(0o755)
    ansible, given = Ansible(PLAYBOOK, True), {"PATH": str(tmp_path)}
    with ansible.environment((1, 10, 0), given) as current, ansible.environment((1, 9, 5), given) as old:
        arguments = subprocess.check_output(command.split(), env=old, text=True)
    assert current == {}
    assert arguments.strip().endswith(command.partition(" ")[2])
    assert ("HostKeyAlgorithms=+ssh-rsa" in arguments) is sha1
    assert not Path(old["PATH"].partition(os.pathsep)[0]).exists()


def test_doctor_reports_the_programs_that_are_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pytest.ini").write_text(f"[pytest]\nnomad_template = {written(tmp_path)}\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    needs = project_needs(Settings(), IniFiles.find(tmp_path), print)
    missing = [one.what.split()[0] for one in needs if "`ansible`" in one.what and one.state == MISSING]
    assert missing == ["ansible-playbook", "ssh"]
