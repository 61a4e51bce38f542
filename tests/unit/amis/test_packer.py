"""Packer's arguments, and the use of its output. A script takes its place."""

import json
import os
from collections.abc import Callable
from pathlib import Path

import pytest
from support.eventually import SECONDS, expired_once

from nomad_testkit.amis.packer import program as packer
from nomad_testkit.amis.packer.failure import provisioner_error
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.private_copy import written
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.errors import PackerError
from nomad_testkit.wait import Deadline

Fake = Callable[..., Path]


@pytest.fixture
def fake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Fake:
    """Put a script `packer` into PATH; returns a file with the arguments of each call."""

    def make(script: str, version: str = "1.6.6") -> Path:
        folder, calls = tmp_path / "bin", tmp_path / "calls"
        folder.mkdir()
        program = folder / "packer"
        program.write_text(
            f'#!/bin/sh\necho "$*" >> {calls}\n'
            f'if [ "$1" = version ]; then echo "1,,ui,say,Packer v{version}"; exit; fi\n{script}\n'
        )
        program.chmod(0o755)
        monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
        return calls

    return make


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    made = tmp_path / "template"
    made.mkdir()
    for name in ("web.pkr.hcl", "plugins.pkr.hcl"):
        (made / name).touch()
    return made


def found() -> packer.Binary:
    return packer.identify(Path("packer"))


def build(template: Template, lines: list[str] | None = None, deadline: Deadline | None = None) -> str:
    progress = [] if lines is None else lines
    return packer.build(
        found(), template, os.environ, deadline=deadline or Deadline.after(SECONDS), progress=progress.append
    )


def test_an_old_packer_reads_the_file_and_a_new_one_the_folder(folder: Path) -> None:
    template = Template(folder)
    assert template.argument((1, 6, 6)) == folder / "web.pkr.hcl"
    assert template.argument((1, 7, 0)) == folder
    assert Template(folder / "web.pkr.hcl").argument((1, 11, 0)) == folder / "web.pkr.hcl"
    (folder / "other.pkr.hcl").touch()
    assert template.argument((1, 6, 6)) == folder


def test_a_folder_keeps_its_variable_files_and_a_json_template_is_found_in_one(tmp_path: Path) -> None:
    with pytest.raises(PackerError, match="found no template in"):
        Template(tmp_path).argument((1, 6, 6))
    (tmp_path / "values.json").write_text("{}")
    (tmp_path / "web.json").write_text('{"builders": []}')
    assert Template(tmp_path).argument((1, 6, 6)) == tmp_path / "web.json"
    (tmp_path / "web.pkr.hcl").touch()
    assert Template(tmp_path).argument((1, 6, 6)) == tmp_path  # only so it reads *.auto.pkrvars.hcl


def test_the_declarations_of_a_json_template_include_what_it_uses(fake: Fake, tmp_path: Path) -> None:
    fake("exit 1")
    builders = [{"type": "docker"}, {"type": "amazon-ebs", "name": "web", "region": '{{user "aws_region"}}'}]
    document = {"variables": {"needed": None, "size": "{{user `other`}}"}, "builders": builders}
    (file := tmp_path / "web.json").write_text(json.dumps(document))
    declared = packer.inspect(found(), Template(file), os.environ)
    assert declared.variables == {"aws_region": "", "other": "", "needed": None, "size": "{{user `other`}}"}
    assert declared.builds == [("docker", "docker"), ("web", "amazon-ebs")]


def test_a_new_packer_validates_the_folder(fake: Fake, folder: Path) -> None:
    calls = fake("true", version="1.11.2")
    packer.validate(found(), Template(folder, {"a": "b"}, only="*.debian-12"), os.environ)
    assert calls.read_text().splitlines() == [
        "version -machine-readable",
        f"validate -machine-readable -only=*.debian-12 -var a=b {folder}",
    ]


@pytest.mark.parametrize(
    ("artifacts", "error"),
    [
        ("", "made these AMIs: none; expected one"),
        ("us-east-1:ami-1%!(PACKER_COMMA)us-west-2:ami-2", "made these AMIs: ami-1, ami-2; expected one"),
    ],
)
def test_a_build_has_to_make_one_image(artifacts: str, error: str, fake: Fake, folder: Path) -> None:
    fake(f"echo '1,web,artifact,0,id,{artifacts}'" if artifacts else "true")
    with pytest.raises(PackerError, match=error):
        build(Template(folder, only="*.web"))


def test_an_early_error_is_shown_before_the_last_lines(fake: Fake, folder: Path) -> None:
    fake(
        "echo '1,,ui,error,==> web: it went wrong'\n"
        'for i in $(seq 50); do echo "1,,ui,say,==> web: cleaning up $i"; done; exit 1'
    )
    with pytest.raises(PackerError) as refused:
        build(Template(folder))
    lines = str(refused.value).splitlines()
    assert lines[1] == "==> web: it went wrong"
    assert lines[-1] == "==> web: cleaning up 50"
    assert "==> web: cleaning up 20" not in lines
    assert "==> web: cleaning up 20" in refused.value.log


def test_the_cause_and_the_log_of_a_copy_name_the_users_files(fake: Fake, folder: Path) -> None:
    fake(
        'for last; do :; done; echo "1,,ui,message,    web: no-such-package in $last"\n'
        "echo '1,,ui,say,==> web: Provisioning step had errors: Running the cleanup provisioner'\n"
        "echo \"1,,ui,error,Build 'web' errored after 5 seconds: Script exited with 7\"; exit 1"
    )
    with pytest.raises(PackerError) as refused, written(Outline.read(folder / "web.pkr.hcl")) as copy:
        build(Template(copy))
    output = f"no-such-package in {folder / 'web.pkr.hcl'}"
    assert refused.value.cause.endswith(f": Script exited with 7: {output}")
    assert output in refused.value.log


def test_packer_cleans_up_at_the_deadline(fake: Fake, folder: Path, tmp_path: Path) -> None:
    fake(f"trap 'echo cleaned > {tmp_path}/cleaned; exit 1' INT; touch {tmp_path}/trap; while :; do sleep 0.05; done")
    with pytest.raises(PackerError, match="`packer build` did not end in time and was interrupted"):
        build(Template(folder), deadline=expired_once("the trap", (tmp_path / "trap").exists))
    assert (tmp_path / "cleaned").exists()


def test_a_packer_that_does_not_clean_up_is_killed(
    fake: Fake, folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(packer, "CLEANUP_SECONDS", 0.2)
    fake(f"trap '' INT; touch {tmp_path}/trap; while :; do sleep 0.05; done")
    with pytest.raises(PackerError, match="did not end in time"):
        build(Template(folder), deadline=expired_once("the trap", (tmp_path / "trap").exists))
    assert "did not clean up" in caplog.text


def test_a_missing_template_is_named(fake: Fake, tmp_path: Path) -> None:
    fake("true")
    with pytest.raises(PackerError, match=r"no Packer template at .*gone; expected a file \*\.pkr\.hcl or its folder"):
        packer.validate(found(), Template(tmp_path / "gone"), os.environ)


def test_a_missing_packer_is_named() -> None:
    with pytest.raises(PackerError, match="packer cannot be run"):
        found()


def test_packer_gets_the_users_aws_settings_only_for_aws(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_PROFILE", "mine")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "secret")
    theirs = packer.environment(endpoint_url=None, region="us-east-1", credentials=None)
    assert (theirs["AWS_PROFILE"], "AWS_ENDPOINT_URL" in theirs) == ("mine", False)
    elsewhere = packer.environment(endpoint_url="http://127.31.255.1", region="us-east-1", credentials=None)
    assert (elsewhere["AWS_PROFILE"], elsewhere["AWS_ENDPOINT_URL"]) == ("mine", "http://127.31.255.1")
    own = {"AWS_ACCESS_KEY_ID": "AKIA", "AWS_SECRET_ACCESS_KEY": "hidden"}
    embedded = packer.environment(endpoint_url="http://127.31.255.1", region="us-east-1", credentials=own)
    assert not {"AWS_PROFILE", "AWS_SESSION_TOKEN"} & set(embedded)
    assert own.items() <= embedded.items()
    assert embedded["AWS_ENDPOINT_URL"] == "http://127.31.255.1"
    assert embedded["PATH"] == os.environ["PATH"]


@pytest.mark.parametrize(
    ("output", "index"),
    [
        (["E: Unable to locate package nomad", "Reading state information...", ""], 0),
        (["cp: cannot stat 'a'", "+ echo failed", "+ exit 1"], 0),
        (["tar: You must specify one of the options", "Try 'tar --help' for more information."], 0),
        (["the version is too old", "+ exit 1"], 0),
        (["fatal: [default]: FAILED! => {}", "PLAY RECAP ***", "default : ok=1 failed=1"], 0),
        (["debconf: unable to initialize frontend", "Setting up libgpg-error-l10n", "the version is too old"], 2),
        (["error: survived", *["working"] * 10, "giving up"], 11),
        (["error: survived", "Provisioning with shell script: /tmp/b", ""], 2),
    ],
)
def test_a_provisioners_error_is_found(output: list[str], index: int) -> None:
    lines = ["Provisioning with shell script: /tmp/a", *output, "Provisioning step had errors", "Error deleting"]
    assert provisioner_error([f"==> amazon-ebs.a: {line}".strip() for line in lines]) == output[index]


def test_the_time_of_an_answer_does_not_count_for_the_build(fake: Fake, folder: Path, tmp_path: Path) -> None:
    fake(f"until [ -e {tmp_path}/answered ]; do sleep 0.01; done; echo '1,web,artifact,0,id,us-east-1:ami-1'")
    clock = [0.0]

    def download() -> None:
        clock[0] += 2 * SECONDS
        (tmp_path / "answered").touch()

    deadline = Deadline.after(SECONDS, clock=lambda: clock[0])
    template = Template(folder)
    assert packer.build(found(), template, os.environ, deadline=deadline, progress=print, meanwhile=download) == "ami-1"
