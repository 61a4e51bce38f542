"""Every command that takes settings reads the same files of a repository."""

import os
import re
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.command_line import call, json_answer

from nomad_testkit import targets
from nomad_testkit.amis import build
from nomad_testkit.cli import doctor, options, sweep
from nomad_testkit.errors import Ec2Error, UsageError
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget

pytestmark = pytest.mark.ci

OWN = "nomad-testkit.ini"
AMI = "ami-0123456789abcdef0"
TEMPLATE = "[pytest]\nnomad_template = a.json\nnomad_template_only = a\nnomad_template_var_file = a.json\n"


@pytest.fixture(autouse=True)
def root(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository; commands run in a folder below it."""
    for name in ("a.json", "below/b.json"):
        (pytester.path / name).parent.mkdir(exist_ok=True)
        (pytester.path / name).touch()
    monkeypatch.chdir(pytester.path / "below")
    return pytester.path


@pytest.mark.parametrize(
    ("command", "name", "text"),
    [
        ("up consul-cluster", OWN, "[pytest]\nnomad_egress = true\nnomad_keep = true\nnomad_attach = dev"),
        ("doctor", "pyproject.toml", "[tool.pytest.ini_options]\nnomad_egress = true"),
        ("doctor", "pytest.toml", "[pytest]\nnomad_egress = 'true'"),
        ("cloud up", "setup.cfg", "[tool:pytest]\nnomad_egress = true"),
        ("ami build", "pytest.ini", "[pytest]\nnomad_egress = true"),
        (f"ami diff {AMI} {AMI}", "tox.ini", "[pytest]\nnomad_egress = true"),
    ],
)
def test_a_command_reads_the_file(
    command: str, name: str, text: str, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stop(settings: Settings, *_: object, **__: object) -> None:
        raise UsageError(f"{settings.source('egress')}, {settings.keep}")

    for owner, function in ((targets, "open_target"), (EmbeddedTarget, "open"), (doctor, "findings")):
        monkeypatch.setattr(owner, function, stop)
    (root / name).write_text(text)
    assert call(*command.split()).stderr == f"settings: read {root / name}\nError: nomad_egress in {name}, False\n"


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("", ("a.json", "a", ["a.json"], ".")),
        ("--only b --var-file b.json", ("a.json", "b", ["a.json", "below/b.json"], ".")),
        ("--template b.json", ("below/b.json", None, [], "below")),
    ],
)
def test_ami_build_builds_the_repositorys_template(
    given: str, expected: tuple[object, ...], root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = []

    def relative(path: Path) -> str:
        return os.path.relpath(path, root)

    class Building:
        def __init__(self, settings: Settings, **inputs: Any) -> None:
            self.inputs = SimpleNamespace(**inputs)

        def __enter__(self) -> None:
            given = self.inputs
            template = given.template and relative(given.template)
            seen.append((template, given.only, [*map(relative, given.var_files)], relative(Path())))
            raise Ec2Error("seen")

        def __exit__(self, *_: object) -> None: ...

    monkeypatch.setattr(targets, "open_target", lambda *_, **__: nullcontext())
    monkeypatch.setattr(build, "built", Building)
    (root / OWN).write_text(TEMPLATE + "nomad_template_cwd = .")
    call("ami", "build", *given.split())
    assert seen == [expected]


@pytest.mark.parametrize(
    ("command", "key"),
    [
        ("job run b.json", "nomad_job_var_file"),
        ("sweep --expired --dry-run", "nomad_region"),
        ("bench deploy --example gone", "nomad_job_var_file, nomad_region"),
    ],
)
def test_a_command_says_which_keys_it_ignores(
    command: str, key: str, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("_look_at_account", "_sweep_account"):
        monkeypatch.setattr(sweep, name, lambda *_, **__: None)
    (root / OWN).write_text("[pytest]\nnomad_job_var_file = a.json\nnomad_region = eu-west-1")
    said = re.search("this command ignores (.*) in (.*);", call(*command.split()).stderr)
    assert said is not None
    assert (sorted(said[1].split(", ")), said[2]) == (sorted(key.split(", ")), str(root / OWN))


def test_config_show_names_each_file(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (root / "tox.ini").write_text("[pytest]\nnomad_servers = 1")
    (root / OWN).write_text(
        "[pytest]\nnomad_servers = 2\nnomad_clients = 2\nnomad_timeout = 2\nnomad_template = a.json"
    )
    monkeypatch.setenv("NOMAD_TESTKIT_TIMEOUT", "3")
    assert {one["name"]: one["source"] for one in json_answer("config", "show")["settings"]} == {
        "servers": "nomad_servers in tox.ini",
        "clients": f"nomad_clients in {OWN}",
        "timeout": "environment variable NOMAD_TESTKIT_TIMEOUT",
        "template": f"nomad_template in {OWN}",
    }
    monkeypatch.setenv("PYTEST_ADDOPTS", f"-c {root / 'tox.ini'}")
    assert OWN not in call("config", "show").output


@pytest.mark.parametrize(("example", "clients"), [("..", 2), ("consul-cluster", None), (None, None)])
def test_the_settings_of_an_example_apply_to_no_other(example: str | None, clients: int | None, root: Path) -> None:
    (root / OWN).write_text("[pytest]\nnomad_example = .\nnomad_clients = 2\nnomad_egress = true")
    settings = options.settings_of({}, example=example)
    assert (settings.clients, settings.egress) == (clients, True)


@pytest.mark.parametrize(("option", "expected"), [(None, ("embedded", False)), ("aws", ("aws", True))])
def test_a_file_alone_sends_no_command_to_aws(option: str | None, expected: tuple[object, ...], root: Path) -> None:
    (root / OWN).write_text("[pytest]\nnomad_target = aws\nnomad_region = eu-west-1")
    settings = options.settings_of({"target": option})
    assert (settings.target, settings.region == "eu-west-1") == expected


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        (OWN, "[pytest]\nnomad_egress = maybe", f"nomad_egress in {OWN}: found 'maybe'"),
        (OWN, "[pytest]\nnomad_template = gone", f"nomad_template in {OWN}: found 'gone'"),
        (OWN, "[nomad]\nnomad_egress = true", f"{OWN}: expected the section [pytest]"),
        (OWN, "[pytest]\nnomad_egress", f"{OWN}: line 2"),
        ("pyproject.toml", "[tool.pytest]\nnomad_users = [[1]]", "nomad_users in pyproject.toml: expected a string"),
        ("pyproject.toml", "[tool.pytest]\nnomad_egress = yes", "pyproject.toml: Invalid value (at line 2"),
    ],
)
def test_a_broken_file_is_a_usage_error(
    name: str, text: str, error: str, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(targets, "open_target", None)
    (root / name).write_text(text)
    result = call("ami", "build")
    assert (result.exit_code, error in result.stderr) == (2, True), result.output


def test_a_broken_file_stops_nothing_that_does_not_need_it(root: Path, pytester: pytest.Pytester) -> None:
    (root / "pyproject.toml").write_text("[[")
    assert options.settings_of({}) == Settings()
    (root / "pyproject.toml").unlink()
    (root / OWN).write_text("[pytest]\nnomad_var_file = gone")
    (root / "below" / "test_without_cluster.py").write_text("def test_own(): pass")
    pytester.runpytest().assert_outcomes(passed=1)


def test_a_file_of_another_user_is_refused(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (root / OWN).write_text("[pytest]\nnomad_terraform = a.json")
    monkeypatch.setattr(Path, "lstat", lambda path: os.stat_result((*os.lstat(path)[:4], 54321, *os.lstat(path)[5:])))
    monkeypatch.setattr(doctor, "findings", None)
    assert f"{OWN}: found a file of the user 54321" in call("doctor").stderr
