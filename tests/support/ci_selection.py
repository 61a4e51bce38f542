"""Ask pytest which tests the first two tiers run."""

import re
import shlex
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

import pytest
from suites import SUITES

ROOT = Path(__file__).parents[2]


def selected_in_ci(tests: Collection[str]) -> set[str]:
    """Return those of some tests that CI runs; their ids have no parameters."""
    files = {test.partition("::")[0] for test in tests}
    in_ci = _collected(*(file for file in files if file.startswith("tests/unit/")))
    for suite in SUITES.values():
        if "integration" in suite.tiers and suite.name != "coverage" and any(map(suite.has, files)):
            in_ci |= _collected(*shlex.split(suite.command)[1:], *suite.options("integration"))
    return in_ci & {*tests}


def _collected(*arguments: str) -> set[str]:
    command = [sys.executable, "-m", "pytest", *arguments, "--collect-only", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), done.stdout + done.stderr
    return set(re.findall(r"(?m)^tests/\S+?::\w+", done.stdout))
