"""Which variables and which build a Packer template gets, and which values its output hides."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.command_line import call

from nomad_testkit import substitutions
from nomad_testkit.amis.packer.inputs import TemplateInputs
from nomad_testkit.amis.packer.program import Declarations, Template
from nomad_testkit.errors import UsageError
from nomad_testkit.settings import Settings

TARGET: Any = SimpleNamespace(region="eu-west-1", endpoint_url="http://ec2", inbound_cidrs=(), time_limit=None)
ONE = [("*amazon-ebs.web", "amazon-ebs")]
VERSION = {"nomad_nomad_version": "1.9.7"}


def inputs(declared: dict[str, str | None], **given: Any) -> TemplateInputs:
    return TemplateInputs.of(Template(Path("web"), **given), Declarations(declared, ONE, []), True)


def values(made: TemplateInputs, options: dict[str, str]) -> dict[str, str]:
    settings = Settings.load(options=options, environ={})
    return dict(made.filled("nt-1", Path("upload"), settings, TARGET, []).variables)


@pytest.mark.parametrize(
    ("declared", "options", "expected"),
    [
        ({}, VERSION, {}),
        ({"region": "us-east-1"}, {}, {"region": "eu-west-1"}),
        ({"region": "global"}, {}, {}),
        ({"region": None, "aws_region": "us-east-1"}, {}, {"aws_region": "eu-west-1"}),
        ({"nomad_version": "1.1.1", "ami_name_prefix": "ours", "tags": "["}, {}, {}),
        ({"nomad_version": "1.1.1"}, VERSION, {"nomad_version": "1.9.7"}),
        ({"nomad_version": None}, {}, {"nomad_version": Settings().nomad_version}),
        ({"nomad_version": "1.1.1"}, {"nomad_cached_releases": "true"}, {}),
        ({"tags": "{}"}, {}, {"tags": '{"nomad-testkit-run": "nt-1"}'}),
        (
            {"host_scripts": "", "ami_name_prefix": "ours"},
            {},
            {"host_scripts": "upload", "ami_name_prefix": "nomad-consul-nt-1"},
        ),
    ],
)
def test_a_run_sets_few_variables(
    declared: dict[str, str | None], options: dict[str, str], expected: dict[str, str]
) -> None:
    assert values(inputs(declared), options) == expected


def test_each_variable_that_a_run_changes_is_printed_and_a_replaced_version_is_a_substitution() -> None:
    pinned = {"consul_version": "1.9.6", "nomad_version": None, "aws_region": "us-east-1", "ec2_endpoint": "secret"}
    declared = Declarations({**pinned, "own": ""}, ONE, [], sensitive=frozenset({"ec2_endpoint"}))
    made = TemplateInputs.of(Template(Path("web"), {"own": "value"}), declared, True)
    settings = Settings.load(options={"nomad_consul_version": "1.14.0"}, environ={})
    printed: list[str] = []
    with substitutions.collected() as stated:
        made.report(made.filled("nt-1", Path(), settings, TARGET, []), settings, printed.append, bundled=False)
    replaced = f"the build sets consul_version to {settings.consul_version} instead of the template's 1.9.6"
    assert stated == [f"{replaced} (by option --nomad-consul-version)"]
    assert printed == [
        "the build sets aws_region to eu-west-1 instead of us-east-1",
        "the build sets ec2_endpoint to http://ec2 instead of a sensitive value",
        *stated,
        f"the build sets nomad_version to {settings.nomad_version}",
    ]


def test_the_values_of_the_user_win(tmp_path: Path) -> None:
    (file := tmp_path / "a.pkrvars.hcl").write_text('nomad_version = "1.2.3"\n')
    made = inputs({"nomad_version": None, "aws_region": ""}, variables={"aws_region": "mine"}, var_files=[file])
    assert values(made, VERSION) == {"aws_region": "mine"}


def test_a_version_that_cannot_reach_the_image_is_reported() -> None:
    settings = Settings.load(options=VERSION, environ={})
    assert inputs({}).ignored(settings) == ["option --nomad-nomad-version"]
    assert inputs({"nomad_version": "1"}).ignored(settings) == []


def test_wrong_variables_are_refused_without_their_values() -> None:
    with pytest.raises(UsageError, match=r"--var: web declares no variable 'regoin'; did you mean region\?"):
        inputs({"region": ""}, variables={"regoin": "x"})
    result = call("ami", "build", "--var", "a=b", "--var", "hunter2")
    assert (result.exit_code, "--var number 2" in result.output, "hunter2" in result.output) == (2, True, False)


def test_what_may_be_secret_is_hidden(tmp_path: Path) -> None:
    (file := tmp_path / "a.json").write_text('{"db_password": "pw1", "phrase": "one,two", "size": "t3.medium"}')
    made = inputs({"licence": None, "count": None}, variables={"licence": "LIC-4711-X", "count": "3"}, var_files=[file])
    assert made.template.secrets.hide("pw1 one,two LIC-4711-X 3 t3.medium") == "(hidden) " * 3 + "3 t3.medium"


@pytest.mark.parametrize(
    ("builds", "text", "only"),
    [
        (ONE, 'name = "debian-12"', ""),
        (ONE * 2, 'name = "debian-12"', "*.debian-12"),
        ([("*docker.web", "docker"), *ONE], "", "*amazon-ebs.web"),
        ([("a", "amazon-ebs"), ("b", "amazon-ebs")], 'name = "debian-12-*"', None),
    ],
)
def test_the_default_build(builds: list[tuple[str, str]], text: str, only: str | None, tmp_path: Path) -> None:
    (file := tmp_path / "web.pkr.hcl").write_text(text)
    arguments = (Template(file), Declarations({}, builds, [file]), True)
    if only is None:
        with pytest.raises(UsageError, match="expected one build of an AMI, found 'a', 'b'; choose one with --only"):
            TemplateInputs.of(*arguments)
    else:
        assert TemplateInputs.of(*arguments).template.only == only
