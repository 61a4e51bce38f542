"""The scan of what suites leave: a planted secret makes the suite red, and nothing else does."""

import os
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.running.artifact_scan import ROOT, Witness, scan

SUPPORT = Path(__file__).parents[1] / "support"
PLANTING = """
from pathlib import Path

def test_leaves_something(tmp_path):
    folder = tmp_path / "project" / "nomad-artifacts" / "nt-1"
    folder.mkdir(parents=True)
    (folder / "user-data.log").write_text({text!r})
"""


def suite(pytester: pytest.Pytester, text: str, *arguments: str) -> pytest.RunResult:
    pytester.makepyfile(test_it=PLANTING.format(text="first line\n" + text))
    try:
        return pytester.runpytest_subprocess("-p", "support.running.artifact_scan", *arguments)
    finally:  # the suite that this test is of is scanned as well
        shutil.rmtree(pytester.path / "runpytest-0")


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    monkeypatch.setenv("PYTHONPATH", str(SUPPORT.parent))
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "its-state"))
    yield
    shutil.rmtree(tmp_path)  # as above


@pytest.mark.ci
def test_a_suite_that_leaves_a_secret_fails_and_names_file_and_line(pytester: pytest.Pytester) -> None:
    secret = secrets.token_hex(12)
    result = suite(pytester, f"joined by token={secret}\n", "-n", "2")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(
        ["*secrets in artifacts*", "*/nomad-artifacts/nt-1/user-data.log:2: joined by token=(hidden)"]
    )
    assert secret not in result.stdout.str()


@pytest.mark.parametrize("lines_before", [0, 5, None], ids=["before", "within", "after"])
def test_the_style_sheet_of_a_report_hides_no_secret(lines_before: int | None, tmp_path: Path) -> None:
    lines = (ROOT / "nomad_testkit/report/page.css").read_text().splitlines()
    place = len(lines) if lines_before is None else lines_before
    lines.insert(place, f"token={secrets.token_hex(12)}")
    (report := tmp_path / "report.html").write_text("\n".join(lines) + "\n")
    assert [(one.line, one.text) for one in scan([report])] == [(place + 1, "token=(hidden)")]


@pytest.mark.parametrize(("line", "status"), [("token={secret}", 1), ("token_ttl = 30m", 0), ("secret", 0)])
def test_a_suite_that_prints_a_secret_fails_too(line: str, status: int, tmp_path: Path) -> None:
    (passes := tmp_path / "outcomes").touch()
    secret = secrets.token_hex(12)
    program = f"print('first'); print({line.format(secret=secret)!r})"
    done = subprocess.run(
        [
            sys.executable,
            str(SUPPORT / "running/time_limit.py"),
            "60",
            sys.executable,
            "-c",
            program,
            f"--outcomes={passes}",
        ],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        env={**os.environ, "SUITES_END": "inf"},
        check=False,
    )
    assert done.returncode == status, done.stdout + done.stderr
    assert ("time_limit: a secret in the output: 2: token=(hidden)" in done.stdout) == bool(status)
    assert passes.exists() == (status == 0)


@pytest.mark.parametrize("state", ["state", "temporary/test_a0/state", "temporary/popen-gw1/test_a0/state"])
def test_the_secrets_of_runs_are_collected_also_within_tests(state: str, tmp_path: Path) -> None:
    secret = secrets.token_hex(12)
    (folder := tmp_path / state / "runs/nt-1/secrets").mkdir(parents=True)
    (folder / "token").write_text(secret)
    witness = Witness(tmp_path / "state", tmp_path / "temporary")
    witness.look()
    assert secret in witness.values


def test_the_secrets_of_runs_are_collected_in_the_folders_of_modules(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    secret = secrets.token_hex(12)
    (folder := tmp_path / "state/runs/nt-1/secrets").mkdir(parents=True)
    (folder / "token").write_text(secret)
    running = Witness(tmp_path / "none", tmp_path_factory.getbasetemp().parent)
    running.look()
    assert secret in running.values

    (tmp_path / "temporary/popen-gw1/module7/test_a0").mkdir(parents=True)
    (tmp_path / "state").rename(tmp_path / "temporary/popen-gw1/module7/test_a0/state")
    with Witness(tmp_path / "none", tmp_path / "temporary") as at_the_end:
        pass
    assert secret in at_the_end.values
