"""Ask tox and pytest which tests CI runs."""

import re
import shlex
import subprocess
import sys
from collections.abc import Collection
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


def tox(*arguments: str) -> str:
    return subprocess.check_output([sys.executable, "-m", "tox", *arguments, "--colored=no"], cwd=ROOT, text=True)


@cache
def sessions(selection: str) -> dict[str, list[str]]:
    """Return pytest's arguments in each environment of `-m LABEL` or `-e NAME`; none for one that runs no tests."""
    found = {}
    for name, commands in re.findall(
        r"(?ms)^\[testenv:(\S+)\]$(.*?)(?=^\[|\Z)", tox("config", *selection.split(), "-k", "commands")
    ):
        words = shlex.split(commands)
        found[name] = words[words.index("pytest") + 1 :] if "pytest" in words else []
    return found


def has(arguments: Collection[str], path: str) -> bool:
    """Return whether a session names a file's directory."""
    return any(Path(path).is_relative_to(word) for word in arguments if word.startswith("tests/"))


def selected_in_ci(tests: Collection[str]) -> set[str]:
    """Return those of some tests that CI runs; their ids have no parameters."""
    files = {test.partition("::")[0] for test in tests}
    in_ci = _collected(*(file for file in files if file.startswith("tests/unit/")))
    for arguments in sessions("-m ci").values():
        if any(has(arguments, file) for file in files):
            in_ci |= _collected(*arguments)
    return in_ci & {*tests}


def _collected(*arguments: str) -> set[str]:
    command = [sys.executable, "-m", "pytest", *arguments, "--collect-only", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), done.stdout + done.stderr
    return set(re.findall(r"(?m)^tests/\S+?::\w+", done.stdout))
