"""The first screen of the help, and the way from a wrong command line to the right one."""

import shlex
from pathlib import Path

import pytest
from support.command_line import call

from nomad_testkit.cli import main
from nomad_testkit.cli.purposes import PURPOSES


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("terraform/main.tf", "packer/node.pkr.hcl"):
        (tmp_path / name).parent.mkdir()
        (tmp_path / name).touch()
    (tmp_path / "pytest.ini").write_text("[pytest]\nnomad_infrastructure = ./terraform\n")
    monkeypatch.chdir(tmp_path)


def test_the_help_begins_with_the_night_and_has_each_command_under_one_purpose() -> None:
    assert sorted(name for names in PURPOSES.values() for name in names) == sorted(main.commands)
    lines = [line.split() for line in call("--help").stdout.splitlines()]
    assert [words[1] for words in lines if words[:1] == ["nomad-testkit"]] == ["init", "nightly"]
    listed = [words[0] for words in lines if words and words[0] in main.commands]
    assert listed[: len(main.commands)] == [name for names in PURPOSES.values() for name in names]


@pytest.mark.usefixtures("repository")
@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("destroy", "did you mean `main down`?"),
        ("ami rm", "did you mean `main ami delete`?"),
        ("image build", "did you mean `main ami build`?"),
        ("ami load", "did you mean `main image load`?"),
        ("ami diff", "`nomad-testkit ami list`"),
        ("up", "For this repository, run `main up terraform`"),
        ("ami import --name a", "Import SOURCE, an image with systemd"),
        ("nightly --terraform ./terraform", "give the directory of a configuration as --infrastructure"),
        ("ami build packer", "did you mean --template packer?"),
        ("doctor aws", "did you mean --target aws?"),
        ("image list desk", "did you mean --name desk?"),
        ("up terraform/main.tf", "give the directory of the configuration, such as terraform"),
        ("up packer", "a Packer template goes in --template"),
        ("up .", "did you mean terraform?"),
        ("up terraform -var-file=x", "has no option -var-file; did you mean --var-file?"),
        ("up terraform --nomad-servers 1", "did you mean --servers?"),
        ("up terraform --srevers 1", "did you mean --servers?"),
        ("up terraform --jobs x", "it is an option of `ami bisect`, `nightly`, `review`, pytest"),
        ("up --example terraform", "give INFRASTRUCTURE as an argument"),
        ("nightly --only a", "did you mean --template-only?"),
        ("nightly -k leader", "pytest's options go after --"),
        ("nightly --audit-waivers a", "set nomad_audit_waivers in the ini file"),
        ("nightly --culprit-time 2d", "expected at most 1d"),
        ("sweep --older-than 6", "add the unit, as in 6h or 6s"),
    ],
)
def test_a_wrong_usage_leads_to_the_right_one(typed: str, advice: str) -> None:
    result = call(*shlex.split(typed))
    assert (result.exit_code, advice in result.stderr) == (2, True), result.stderr
