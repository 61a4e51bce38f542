"""pytest in a checkout whose package was installed without -e."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.ci

ROOT = Path(__file__).parents[2]
FORMS = "test_cluster.py::test_it_forms"


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the package in the layout of a wheel."""
    folder = tmp_path_factory.mktemp("site-packages")
    shutil.copytree(ROOT / "nomad_testkit", folder / "nomad_testkit")
    for name in ("examples", "fixtures"):
        shutil.copytree(ROOT / name, folder / "nomad_testkit/_bundled" / name)
    return folder


def collect(installed: Path, *arguments: str) -> tuple[int, str]:
    # Like the script `pytest`, -P leaves the current directory out of Python's path.
    command = [sys.executable, "-P", "-m", "pytest", "-p", "no:cacheprovider", "--collect-only", *arguments]
    environment = {**os.environ, "PYTHONPATH": str(installed)}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize("arguments", [(), (f"nomad_testkit/suite/{FORMS}", "-m", "colocated")])
def test_the_installed_suite_is_collected(installed: Path, arguments: tuple[str, ...]) -> None:
    status, output = collect(installed, *arguments)
    assert (status, "test_it_forms[colocated]" in output, "[separate]" in output) == (0, True, False), output
    assert f"running the installed suite in {installed}" in output


def test_a_directory_above_the_suite_is_refused_in_one_line(installed: Path) -> None:
    status, output = collect(installed, "nomad_testkit")
    assert (status, "mismatch" in output, "--pyargs nomad_testkit.suite" in output) == (2, False, True), output
