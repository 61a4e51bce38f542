"""Validation by a real OpenTofu: what is invalid, what a run would accept, and what cannot be judged."""

import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from support.cases.configurations import write

from nomad_testkit.errors import ExampleError
from nomad_testkit.examples.example import Example
from nomad_testkit.files.git import git
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.provision.terraform.validation import validate_example
from nomad_testkit.settings import Settings

UNDECLARED = 'output "a" {\n  value = var.gone\n}\n'
BY_WORKSPACE = 'locals {\n  sizes = { dev = 1 }\n}\noutput "a" {\n  value = local.sizes[terraform.workspace]\n}\n'
VAULT = 'terraform {\n  required_providers {\n    vault = { source = "example/vault" }\n  }\n}\n'
VAULT += 'resource "vault_token" "a" {}\n'


@pytest.fixture
def settings(tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Settings]:
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    yield Settings(terraform=tofu)
    assert list(scratch.iterdir()) == []


def warnings_of(folder: Path, settings: Settings) -> str:
    said: list[str] = []
    before = sorted(folder.parent.glob("mine/**/*"))
    try:
        validate_example(Example.load(folder), settings, said.append)
    finally:
        assert sorted(folder.parent.glob("mine/**/*")) == before
    return "\n".join(line for line in said if line.startswith("warning: "))


@pytest.mark.parametrize(
    ("files", "place"),
    [
        ({"main": UNDECLARED}, "on main.tf line 2"),
        ({"main": "resource {\n"}, "on main.tf line 1"),
        ({"main": 'module "a" { source = "./a" }', "a/main.tf": UNDECLARED}, "on a/main.tf line 2"),
        ({"main": 'output "a" { value = 1 }', "zzz_override": UNDECLARED}, "on zzz_override.tf line 2"),
        ({"main": 'module "a" { source = "./gone" }'}, "Unreadable module directory"),
        ({"main": BY_WORKSPACE}, 'terraform.workspace is "default"'),
    ],
    ids=["reference", "syntax", "in a module", "in an override file", "missing module", "workspace"],
)
def test_errors_name_the_users_files(settings: Settings, tmp_path: Path, files: dict[str, str], place: str) -> None:
    with pytest.raises(ExampleError, match="refuses it; its output:\nError: ") as caught:
        warnings_of(write(tmp_path / "mine", **files), settings)
    assert place in str(caught.value)


def test_backend_and_workspace_are_those_of_a_run(settings: Settings, tmp_path: Path) -> None:
    backend = 'terraform {\n  backend "s3" {}\n}\nvariable "without_value" {}\n'
    folder = write(tmp_path / "mine", main=BY_WORKSPACE + backend)
    assert warnings_of(folder, replace(settings, workspace="dev", amis={"server": "ami-12345678"})) == ""


def test_arguments_that_a_run_replaces_are_not_judged(settings: Settings, tmp_path: Path) -> None:
    main = 'provider "aws" {\n  assume_role {\n    role_arn = "fill-me-in"\n  }\n}\n'
    main += 'resource "aws_instance" "nomad" {\n  ami = file("ami.txt")\n  instance_type = "t3.micro"\n}\n'
    assert warnings_of(write(tmp_path / "mine", main=main), settings) == ""


@pytest.mark.parametrize(
    ("main", "why"),
    [
        (VAULT, "Failed to query available provider"),
        ('module "a" { source = "git::file:///gone?ref=hush" }', "Failed to down"),
    ],
    ids=["provider", "module"],
)
def test_a_failed_download_is_only_a_warning(settings: Settings, tmp_path: Path, main: str, why: str) -> None:
    warning = warnings_of(write(tmp_path / "mine", main=main + "\n" + UNDECLARED), settings)
    assert f"init` failed: {why}" in warning
    assert "hush" not in warning


def test_a_missing_program_is_only_a_warning(settings: Settings, tmp_path: Path) -> None:
    folder = write(tmp_path / "mine", main=UNDECLARED)
    assert "was not validated" in warnings_of(folder, replace(settings, terraform=tmp_path / "gone"))


def test_a_provider_starts_only_with_consent(
    settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sign = tmp_path / "started"
    for platform in ("linux_amd64", "linux_arm64"):
        name = f"registry.opentofu.org/example/vault/1.0.0/{platform}/terraform-provider-vault_v1.0.0"
        (write(tmp_path / "mirror", **{name: f"#!/bin/sh\ntouch {sign}\n"}) / name).chmod(0o755)
    (tmp_path / "rc").write_text(f'provider_installation {{\n filesystem_mirror {{ path = "{tmp_path}/mirror" }}\n}}\n')
    monkeypatch.setenv("TF_CLI_CONFIG_FILE", str(tmp_path / "rc"))
    monkeypatch.setenv("TF_PLUGIN_CACHE_DIR", str(tmp_path / "plugins"))
    folder = write(tmp_path / "mine", main=VAULT)
    assert "that would start vault" in warnings_of(folder, settings)
    assert not sign.exists()
    assert "validate` failed: " in warnings_of(folder, replace(settings, allow_outside=("vault",)))
    assert sign.exists()


def test_an_interruption_leaves_no_copy(settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(runner: Runner, *_: object, **__: object) -> None:
        assert runner.directory.is_relative_to(tmp_path / "scratch")
        raise KeyboardInterrupt

    monkeypatch.setattr(Runner, "work", interrupted)
    with pytest.raises(KeyboardInterrupt):
        warnings_of(write(tmp_path / "mine", main=UNDECLARED), settings)


def test_a_stored_copy_gets_the_commit_that_its_module_had(tmp_path: Path, settings: Settings) -> None:
    def release(output: str) -> None:
        git(write(tmp_path / "module", main=f'output "{output}" {{ value = 1 }}\n'), "init", "-q")
        git(tmp_path / "module", "add", ".")
        git(tmp_path / "module", "-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "-qm", output)

    release("old")
    main = f'module "a" {{ source = "git::file://{tmp_path}/module" }}\noutput "a" {{ value = module.a.old }}\n'
    folder = write(tmp_path / "mine", main=main)
    versions = validate_example(Example.load(folder), settings, print)
    release("new")
    with pytest.raises(ExampleError, match="Unsupported attribute"):
        validate_example(Example.load(folder), settings, print)
    Inputs(".", versions=versions).write(folder)
    assert validate_example(Example.load(folder), settings, print) == versions
