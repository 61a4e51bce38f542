"""CI runs a test for each claim of the security page."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
import reference_pages
from suites import SUITES

ROOT = Path(__file__).parents[2]


def claims() -> dict[str, list[str]]:
    """Return the tests of each claim."""
    lines = (reference_pages.TABLES / "security.md").read_text().partition("## What is masked")[0].splitlines()
    rows = [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")]
    return {claim: re.findall(r"`([^`]+)`", named) for claim, named in rows if claim != "claim"}


def collected(*arguments: str) -> set[str]:
    """Return the tests that pytest selects, without their parameters."""
    command = [sys.executable, "-m", "pytest", *arguments, "--collect-only", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), done.stdout + done.stderr
    return set(re.findall(r"(?m)^tests/\S+?::\w+", done.stdout))


def test_each_claim_names_tests_that_are_there() -> None:
    assert len(claims()) > 20
    for claim, tests in claims().items():
        assert tests, f"it names no test: {claim}"
        for path, _, name in (test.partition("::") for test in tests):
            assert re.search(rf"^ *def {name}\(", (ROOT / path).read_text(), re.MULTILINE), f"{path}::{name}"


@pytest.mark.integration
def test_ci_runs_a_test_of_each_claim() -> None:
    files = {test.partition("::")[0] for tests in claims().values() for test in tests}
    in_ci = collected("-m", "not extensive", *(file for file in files if file.startswith("tests/unit/")))
    for suite in SUITES.values():
        if "integration" in suite.tiers and suite.name != "sessions" and any(map(suite.has, files)):
            in_ci |= collected(*shlex.split(suite.command)[1:], *suite.options("integration"))
    assert [claim for claim, tests in claims().items() if in_ci.isdisjoint(tests)] == []
