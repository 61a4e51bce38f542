"""Builds whose provisioner is the real Ansible, with the Packer that the kit chooses."""

import json
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.amis.build import built, launched
from nomad_testkit.errors import PreflightError
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target

SOURCE = {
    "region": "us-east-1",
    "instance_type": "t3.micro",
    "ssh_username": "admin",
    "ami_name": "ansible-{{timestamp}}",
}
PLAYBOOK = """
- hosts: all
  gather_facts: false
  become: true
  tasks:
    - ansible.builtin.copy: {src: copied, dest: "/etc/{{ step }}.copied"}
    - ansible.builtin.template: {src: rendered.j2, dest: "/etc/{{ step }}.rendered"}
"""
RENDERED = (
    "{{ lookup('env', 'COLOUR') }} {{ lookup('config', 'ssh_args', plugin_type='connection', plugin_name='ssh') }}"
)
# Without a shared connection, scp and sftp each have to agree with Packer's proxy on an algorithm.
SSH_ARGS = "-o ControlMaster=no -o UserKnownHostsFile=/dev/null"
STEPS: dict[str, dict[str, Any]] = {
    "default-user": {},
    "own-user": {"user": "admin"},
    "direct": {"use_proxy": False},
    "no-sftp-server": {"sftp_command": "/usr/lib/absent"},  # as on Amazon Linux
}


def provisioner(step: str) -> dict[str, Any]:
    arguments = ["--extra-vars", f"step={step}"]
    return {
        "playbook_file": "play.yml",
        "extra_arguments": arguments,
        "ansible_env_vars": ["COLOUR=red"],
        **STEPS[step],
    }


def attributes(values: dict[str, Any]) -> str:
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items())


def in_hcl() -> str:
    lookup = 'source_ami_filter {\nowners = ["136693071363"]\nfilters = { name = "debian-12-*" }\nmost_recent = true\n}'
    steps = "".join(f'provisioner "ansible" {{\n{attributes(provisioner(step))}}}\n' for step in STEPS)
    source = f'source "amazon-ebs" "node" {{\n{attributes(SOURCE)}{lookup}\n}}\n'
    return f'{source}build {{\nsources = ["source.amazon-ebs.node"]\n{steps}}}\n'


def in_json() -> str:
    lookup = {"owners": ["136693071363"], "filters": {"name": "debian-12-*"}, "most_recent": True}
    builder = {"type": "amazon-ebs", **SOURCE, "source_ami_filter": lookup}
    return json.dumps({"builders": [builder], "provisioners": [{"type": "ansible", **provisioner(s)} for s in STEPS]})


@pytest.mark.parametrize(("name", "text"), [("node.pkr.hcl", in_hcl()), ("node.json", in_json())], ids=["hcl", "json"])
def test_a_playbook_provisions_the_ami_with_the_teams_settings(
    nomad_settings: Settings,
    nomad_target: Target,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    name: str,
    text: str,
) -> None:
    files = {name: text, "play.yml": PLAYBOOK, "copied": "a file", "rendered.j2": RENDERED}
    files["ansible.cfg"] = f"[ssh_connection]\nssh_args = {SSH_ARGS}\n"
    for file, content in files.items():
        (tmp_path / file).write_text(content)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ANSIBLE_HOME", str(tmp_path / "home"))
    with (
        built(nomad_settings, target=nomad_target, progress=print, template=tmp_path / name) as ami,
        launched(nomad_settings, ami.ami_id, ssh_user="admin", target=nomad_target, progress=print) as host,
    ):
        for step in STEPS:
            assert host.run(f"cat /etc/{step}.copied").stdout == "a file", step
            assert host.run(f"cat /etc/{step}.rendered").stdout == f"red {SSH_ARGS}", step


def test_a_build_without_ansible_stops_before_it_starts(
    nomad_settings: Settings, nomad_target: Target, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (template := tmp_path / "node.pkr.hcl").write_text(in_hcl())
    monkeypatch.setenv("PATH", str(tmp_path))
    lines: list[str] = []
    with (
        pytest.raises(PreflightError, match=r"(?s)ansible-playbook .*pip install ansible.*- ssh "),
        built(nomad_settings, target=nomad_target, progress=lines.append, template=template),
    ):
        pass
    assert lines == []
