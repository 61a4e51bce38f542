"""`audit`: its output, its exit code, and which files of a project it reads."""

import os
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.fakes.account_run import left_up
from support.fakes.scripted_audit import CONFTEST, SECRET

import nomad_testkit.audit

pytestmark = pytest.mark.ci

RULE = import_module("nomad_testkit.audit.rule")
WAIVER = "own-error on clients, servers-0 until 2999-01-01: Intended."


@pytest.fixture(autouse=True)
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, no_agents: None) -> Iterator[Path]:
    """The current folder, with a conftest.py; what that changes in this process is undone."""
    nomad_testkit.audit.rules()
    monkeypatch.setattr(RULE, "_RULES", dict(RULE._RULES))
    for name in ("audit", "audit_image"):
        monkeypatch.setattr(nomad_testkit.audit, name, getattr(nomad_testkit.audit, name))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    left_up("dev")
    pytester.makeconftest(CONFTEST)
    yield pytester.path
    sys.modules.pop("conftest", None)


def test_text_has_each_finding_and_counts_the_rest(project: Path) -> None:
    result = call("audit")
    rules = len(nomad_testkit.audit.rules())
    assert result.exit_code == 1
    assert result.stderr.endswith(f"waivers and rules: read {project / 'conftest.py'}\n")
    lines = result.stdout.splitlines()
    assert lines[:4] == [
        f"1 error, 1 warning; {rules - 3} of {rules} rules passed, 1 not checked",
        "error    own-error on clients-0, servers-0: swap on /swapfile",
        "         why: Our services need it.",
        "         remedy: Remove the swap.",
    ]
    assert lines[-2:] == ["not checked: needs a shell", "         own-unseen"]
    assert SECRET not in result.output


def test_the_verdict_ends_with_the_substitutions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.substitutions._collecting", {})  # or this session would report it
    monkeypatch.setattr("nomad_testkit.cli.audit.stored_substitutions", lambda folder: ["swapon /swapfile"])
    assert call("audit").stdout.splitlines()[-1] == "  - swapon /swapfile"
    assert json_answer("audit", exits=1)["substitutions"] == ["swapon /swapfile"]


def test_json_has_findings_and_the_state_of_waivers(project: Path) -> None:
    waivers = ["own-error on clients: Intended.", "own-error on db: Gone.", "own-warning until 2020-01-01: Soon."]
    (project / "pyproject.toml").write_text(f"[tool.pytest.ini_options]\nnomad_audit_waivers = {waivers}")
    found = json_answer("audit", "--name", "dev", exits=1)
    error = {"rule": "own-error", "severity": "error", "found": "swap on /swapfile", "remedy": "Remove the swap."}
    waiver = {"rule": "own-error", "hosts": ["clients"], "until": None, "reason": "Intended."}
    assert found["findings"][0] == {**error, "hosts": ["servers-0"]}
    assert found["waived"] == [{**error, "hosts": ["clients-0"], "waiver": waiver}]
    assert found["not_checked"] == [{"rule": "own-unseen", "reason": "needs a shell"}]
    assert [one["reason"] for one in found["unused_waivers"] + found["expired_waivers"]] == ["Gone.", "Soon."]
    assert len(found["passed"]) == len(nomad_testkit.audit.rules()) - 3
    assert found["files"] == [str(project / "pyproject.toml"), str(project / "conftest.py")]
    assert (found["holds"], SECRET in str(found)) == (False, False)


@pytest.mark.parametrize(
    ("name", "text", "options", "status"),
    [
        ("pytest.ini", f"[pytest]\nnomad_audit_waivers = {WAIVER}", (), 0),
        ("nomad-testkit.ini", f"[pytest]\nnomad_audit_waivers = {WAIVER}", (), 0),
        ("setup.cfg", f"[tool:pytest]\nnomad_audit_waivers =\n  {WAIVER}", (), 0),
        ("tox.ini", f"[pytest]\nnomad_audit_waivers = {WAIVER}", ("--strict",), 1),
        ("tox.ini", f"[pytest]\nnomad_audit_waivers = {WAIVER}\nnomad_audit_strict = true", (), 1),
        ("tox.ini", f"[pytest]\nnomad_audit_waivers = {WAIVER}\n  own-warning: Too.", ("--strict",), 0),
        ("pytest.ini", "[pytest]\nnomad_audit_waivers = own-eror: Intended.", (), 2),
        ("pytest.ini", "nomad_audit_waivers = without a section", (), 2),
        ("pyproject.toml", "[tool.pytest.ini_options]\nnomad_audit_waivers = [{rule = 'own-error'}]", (), 2),
        # pytest 8 ignores this table.
        ("pyproject.toml", "[tool.pytest]\nnomad_audit_waivers = 3", (), 2 if pytest.version_tuple >= (9,) else 1),
        ("conftest.py", "import nomad_testkit.missing", (), 2),
    ],
)
def test_exit_code(project: Path, name: str, text: str, options: tuple[str, ...], status: int) -> None:
    (project / name).write_text(text)
    result = call("audit", *options)
    assert result.exit_code == status, result.output
    assert status < 2 or name in result.stderr


def test_an_audit_that_checks_nothing_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BLIND", "1")
    result = call("audit")
    assert result.exit_code == 1
    assert "rules could be checked from here\nnot checked: needs a shell\n" in result.stdout


def own_rules() -> list[str]:
    return [one["id"] for one in json_answer("audit", "--list")["rules"] if one["id"].startswith("own-")]


@pytest.mark.parametrize(("marker", "read"), [("pytest.ini", True), ("setup.py", False)])
def test_a_conftest_above_counts_only_below_an_ini_file(
    project: Path, monkeypatch: pytest.MonkeyPatch, marker: str, read: bool
) -> None:
    (project / marker).touch()
    (project / "below").mkdir()
    (project / "below" / "conftest.py").write_text("import nomad_testkit")
    monkeypatch.chdir(project / "below")
    assert bool(own_rules()) == read


def test_a_project_that_turns_warnings_into_errors_is_read(project: Path) -> None:
    (project / "pytest.ini").write_text("[pytest]\nfilterwarnings = error\n")
    command = [sys.executable, "-m", "nomad_testkit", "audit", "--list"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "own-error" in result.stdout, result.stderr


def test_an_unrelated_project_is_not_imported(project: Path) -> None:
    (project / "conftest.py").write_text("open('imported', 'w').close()")
    result = call("audit", "--list")
    assert (result.exit_code, (project / "imported").exists()) == (0, False)
    assert result.stderr.startswith("not read, since the project does not mention nomad_testkit")


def test_the_own_ini_file_applies_without_importing_an_unrelated_project(project: Path) -> None:
    (project / "conftest.py").write_text("raise SystemExit")
    (project / "nomad-testkit.ini").write_text("[pytest]\nnomad_audit_waivers = own-error: Intended.")
    assert "nomad-testkit.ini: cannot use 1 of the waivers" in call("audit", "--list").stderr


def test_a_file_of_another_user_is_refused(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lstat = Path.lstat

    def foreign(path: Path) -> os.stat_result:
        found = lstat(path)
        return os.stat_result((*found[:4], 54321, *found[5:])) if path.name == "conftest.py" else found

    monkeypatch.setattr(Path, "lstat", foreign)
    result = call("audit", "--list")
    assert (result.exit_code, "hello" in result.output) == (2, False)
    assert "conftest.py: found a file of the user 54321" in result.stderr
    monkeypatch.setenv("SUDO_UID", "54321")
    assert own_rules() == ["own-error", "own-warning", "own-unseen"]
