"""No test is forgotten: each directory is in an environment of tox, and in one of CI's if it has a test marked `ci`."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.running.ci_selection import ROOT, has, sessions

pytestmark = pytest.mark.ci

FOLDERS = sorted({"/".join(path.relative_to(ROOT).parts[:3]) for path in ROOT.glob("tests/[!u]*/*/**/test_*.py")})


def jobs_of(workflow: str) -> Any:
    return yaml.safe_load((ROOT / ".github/workflows" / workflow).read_text())["jobs"]


def test_every_directory_is_in_its_tiers() -> None:
    assert {folder.split("/")[1] for folder in FOLDERS} == {"hosts", "journeys"}
    for folder in FOLDERS:
        assert any(has(arguments, folder) for arguments in sessions("-m extensive").values()), folder
        if any("pytest.mark.ci" in path.read_text() for path in (ROOT / folder).rglob("*.py")):
            assert any(has(arguments, folder) for arguments in sessions("-m ci").values()), folder


def test_ci_runs_each_unit_test_once() -> None:
    first, second = sessions("-e unit")["unit"], sessions("-m ci")["ci-unit"]
    assert (first[first.index("-m") + 1], "--ci" in first) == ("not ci", False)
    assert ("-m" in second, "--ci" in second) == (False, True)
    assert "tests/unit" in set(first) & set(second)


def test_the_scheduled_workflow_runs_the_last_tier() -> None:
    (job,) = jobs_of("extensive.yml").values()
    assert set(job["strategy"]["matrix"]["suite"]) == {*sessions("-m extensive"), "latest"}


def test_a_release_needs_the_tests() -> None:
    release = jobs_of("release.yml")
    assert release["tests"]["uses"] == "./.github/workflows/tests.yml"
    assert "tests" in release["publish"]["needs"]
    assert jobs_of("tests.yml")["tests"]["steps"][-1]["run"].endswith(" .ci/run")


@pytest.mark.parametrize(("options", "topology"), [((), "colocated"), (("-m", "separate"), "separate")])
def test_pytest_in_a_checkout_selects_only_the_bundled_suite(options: tuple[str, ...], topology: str) -> None:
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--collect-only", "-q", *options]
    tests = [line for line in subprocess.check_output(command, cwd=ROOT, text=True).splitlines() if "::" in line]
    assert {Path(test).parts[:2] for test in tests} == {("nomad_testkit", "suite")}
    assert set(re.findall(r"\[(colocated|separate|encrypted)", str(tests))) == {topology}
