"""Options that an overridden fixture ignores are told, and refused if they limit an AWS account."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from support.fakes.fake_clusters import deployments_alone, run
from support.fakes.recording_host import RecordingHost

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import Roles
from nomad_testkit.plugin.overrides import WATCHED, ignored_options, ignored_template
from nomad_testkit.settings import Settings

COLOCATED, SEPARATE = "nomad-consul-colocated-cluster", "nomad-consul-separate-cluster"
AMI = "ami-0123456789abcdef1"
EXAMPLE = Example.load(COLOCATED)
HOSTS = [RecordingHost(number, "servers") for number in (1, 2, 3)]
ROLES = Roles(("servers",), ("servers",), ("clients",))
CLUSTER = Cluster("nt-1", cast("Any", None), HOSTS, ROLES, "admin", Path("key"), EXAMPLE)


def given(**options: str | list[str]) -> Settings:
    return Settings.load(options={f"nomad_{name}": value for name, value in options.items()})


@pytest.mark.parametrize(
    ("fixture", "value", "settings", "refused"),
    [
        ("nomad_ami", "ami-2", given(ami=AMI), "gives ami-2"),
        ("nomad_ami", AMI, given(ami=AMI), ""),
        ("nomad_fault_seed", 7, given(fault_seed="8"), "gives 7"),
        ("nomad_settings", Settings(), given(timeout="90"), "gives 300.0"),
        ("nomad_settings", Settings(), given(timeout="300"), ""),
        ("nomad_settings", Settings(), given(var=["a=1"]), "gives None"),
        ("nomad_target", SimpleNamespace(name="embedded"), given(target="aws"), "gives embedded"),
        ("nomad_example", EXAMPLE, given(example=SEPARATE), f"gives {EXAMPLE.folder}"),
        ("nomad_example", EXAMPLE, Settings.load(environ={"NOMAD_TESTKIT_EXAMPLE": SEPARATE}), "EXAMPLE: asked for"),
        ("nomad_example", EXAMPLE.replace(num_clients=0), given(example=COLOCATED), ""),
        ("nomad_example", EXAMPLE, Settings.load(ini={"nomad_example": SEPARATE}), ""),  # a conftest.py may differ
        ("nomad_cluster", CLUSTER, given(servers="2"), "gives 3 servers"),
        ("nomad_cluster", CLUSTER, given(servers="4"), "gives 3 servers"),
        ("nomad_cluster", CLUSTER, given(servers="3"), ""),
        ("nomad_cluster", CLUSTER, given(clients="2"), "gives 0 clients"),
        ("nomad_cluster", CLUSTER, given(ami=AMI), "gives ami-1"),
        ("nomad_cluster", CLUSTER, given(var=["instance_type=t3.large"]), "gives t3.small"),
        ("nomad_cluster", CLUSTER, given(example=SEPARATE), f"gives {EXAMPLE.folder}"),
        ("nomad_cluster", CLUSTER, given(example=COLOCATED), ""),
    ],
)
def test_a_value_that_ignores_an_option_is_told(fixture: str, value: Any, settings: Settings, refused: str) -> None:
    assert fixture in WATCHED
    told = ignored_options(fixture, value, settings, "x:1", ())
    assert refused in str(told)
    assert (told is None) == (refused == "")


@pytest.mark.parametrize(
    ("fixture", "value", "settings"),
    [
        ("nomad_cluster", CLUSTER, given(keep="true")),
        ("nomad_target", SimpleNamespace(name="embedded"), given(nomad_version="1.7.0")),
        ("nomad_target", SimpleNamespace(name="embedded"), given(aws_budget="3")),
        ("nomad_target", SimpleNamespace(name="embedded"), given(aws_allow_anywhere="true")),
    ],
)
def test_an_option_without_a_trace_is_told_unless_the_override_can_know_it(
    fixture: str, value: Any, settings: Settings
) -> None:
    (name,) = settings.sources
    told = ignored_options(fixture, value, settings, "x:1", {"tmp_path"})
    assert str(told).startswith(f"option --nomad-{name.replace('_', '-')}: {fixture}, overridden at x:1, ignores it")
    assert ignored_options(fixture, value, settings, "x:1", {fixture}) is None
    assert ignored_options(fixture, value, settings, "x:1", {"nomad_settings"}) is None


@pytest.mark.parametrize(
    ("value", "asked", "is_wrong"), [("a", "b", True), (None, "b", True), ("b", "b", False), ("a", "", False)]
)
def test_an_overridden_template_has_to_be_the_options(value: str | None, asked: str, is_wrong: bool) -> None:
    assert bool(ignored_template(value, Path(asked) if asked else None, "x:1")) == is_wrong


CONFTEST = """
import pytest
from nomad_testkit import Example

@pytest.fixture(scope="session")
def nomad_example():
    return Example.load("nomad-consul-colocated-cluster")

@pytest.fixture(scope="session")
def nomad_target():
    return None
"""


@pytest.mark.ci
def test_an_ignored_option_is_an_error(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makeconftest(CONFTEST)
    pytester.makepyfile("def test_it(nomad_example): pass\n\ndef test_another(nomad_example): pass")
    result = run(pytester, "--nomad-example", SEPARATE)
    result.assert_outcomes(errors=2)
    result.stdout.fnmatch_lines([f"*asked for {SEPARATE}, but nomad_example, overridden at *conftest.py:*"])


@pytest.mark.ci
@pytest.mark.parametrize(
    "test", ["def test_it(nomad_target): pass", "def test_it(request): request.getfixturevalue('nomad_target')"]
)
def test_every_test_is_refused_that_ignores_a_limit_of_an_account(
    test: str, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makeconftest(CONFTEST)
    pytester.makepyfile(f"{test}\n\ndef test_another(nomad_target): pass")
    result = run(pytester, "--nomad-aws-budget", "5")
    result.assert_outcomes(errors=1, failed=1) if "request" in test else result.assert_outcomes(errors=2)
    result.stdout.fnmatch_lines(["*--nomad-aws-budget: nomad_target, overridden at *conftest.py:*, ignores it"])
    assert "Traceback" not in result.stdout.str()


TYPED = """
variable "num_clients" { default = 1 }
variable "ratio" { type = number }
variable "spot" { type = bool }
variable "pin" { sensitive = true }
"""


def told_of_variable(example: Example, asked: str, deployed_with: str) -> str | None:
    example = example.with_settings(given(var=[deployed_with]))
    cluster = Cluster("nt-1", cast("Any", None), HOSTS, ROLES, "admin", Path("key"), example)
    settings = replace(given(var=[asked]), sensitive=frozenset({"pin"}))
    return ignored_options("nomad_cluster", cluster, settings, "x:1", ())


@pytest.mark.parametrize(
    ("asked", "other"), [("num_clients=2", "num_clients=3"), ("ratio=0.50", "ratio=1"), ("spot=true", "spot=false")]
)
def test_a_variable_is_compared_in_its_type(tmp_path: Path, asked: str, other: str) -> None:
    (tmp_path / "main.tf").write_text(TYPED)
    assert told_of_variable(Example.load(tmp_path), asked, asked) is None
    assert "asked for" in str(told_of_variable(Example.load(tmp_path), asked, other))


def test_a_value_that_the_deployed_example_would_refuse_is_told(tmp_path: Path) -> None:
    (tmp_path / "main.tf").write_text(TYPED)
    assert "asked for half, " in str(told_of_variable(Example.load(tmp_path), "ratio=half", "ratio=1"))


def test_an_ignored_sensitive_variable_is_told_without_its_values(tmp_path: Path) -> None:
    (tmp_path / "main.tf").write_text(TYPED)
    told = str(told_of_variable(Example.load(tmp_path), "pin=4711", "pin=9812"))
    assert "asked for a sensitive value, but nomad_cluster, overridden at x:1, gives another" in told
