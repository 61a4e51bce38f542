"""Make each fault of the list in a copy of the checkout, where its tests have to fail.

`tox -e mutants` names this file, which no other run collects; `-- -k sweep` chooses among the mutants.
"""

import compileall
import multiprocessing
import os
import py_compile
import shutil
import signal
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import pytest
from mutant import Mutant
from mutant_list import MUTANTS

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="session")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the checkout for each worker."""
    copy, ignored = tmp_path_factory.mktemp("mutants") / "copy", shutil.ignore_patterns(".git", ".tox", "__pycache__")
    shutil.copytree(ROOT, copy, ignore=ignored, symlinks=True)
    # By hash, since a mutant may keep the size and the time of its file.
    by_hash = py_compile.PycInvalidationMode.CHECKED_HASH
    compileall.compile_dir(copy / "nomad_testkit", quiet=2, invalidation_mode=by_hash)
    return copy


# Loading what the package needs takes longer than most tests, so each run is forked from a process that has done it.
FORKING = multiprocessing.get_context("forkserver")
FORKING.set_forkserver_preload(["boto3", "cryptography.x509", "jinja2", "moto.server", "paramiko", "pytest", "rich"])


def run_pytest(checkout: Path, arguments: list[str], output: Path) -> None:
    """Run pytest in this new process, which has not loaded the package yet, and exit with its status."""
    os.setsid()
    for name in [name for name in os.environ if name.startswith(("PYTEST_", "COV_"))]:
        del os.environ[name]
    os.environ["PYTHONPATH"] = str(checkout)
    sys.path.insert(0, str(checkout))
    os.chdir(checkout)
    with output.open("w") as file:
        os.dup2(file.fileno(), sys.stdout.fileno())
        os.dup2(file.fileno(), sys.stderr.fileno())
    sys.exit(pytest.main(arguments))


def run_tests(checkout: Path, names: Iterable[str], seconds: float) -> tuple[int | None, str]:
    """Return pytest's exit status, or None if it takes too long, and the end of its output."""
    arguments = ["-x", "-q", "--tb=short", "-p", "no:cacheprovider", "-p", "nomad_testkit.plugin", "-p", "xdist.plugin"]
    # To load all plugins takes longer than most tests. Not by the variable, which a night's own pytest would inherit.
    arguments += ["--disable-plugin-autoload"]
    arguments += ["-p", "no:artifact_scan"]  # it would find mutants by the redactor itself
    arguments += [f"tests/unit/{name}" for name in names]
    output = checkout.with_name("output.txt")
    process = FORKING.Process(target=run_pytest, args=(checkout, arguments, output))
    process.start()
    process.join(seconds)
    status = process.exitcode
    with suppress(ProcessLookupError):  # and all that the tests have started
        os.killpg(process.pid or 0, signal.SIGKILL)
    process.join()
    return status, output.read_text(errors="replace")[-3000:]


def test_the_tests_pass_on_the_unchanged_code(checkout: Path) -> None:
    status, output = run_tests(checkout, sorted({test for mutant in MUTANTS for test in mutant.tests}), 900)
    assert status == 0, output


@pytest.mark.parametrize(
    "mutant",
    [
        pytest.param(one, marks=[pytest.mark.xfail(strict=True, reason=one.reason)] if one.reason else [])
        for one in MUTANTS
    ],
    ids=lambda mutant: f"{mutant.place}: {mutant.old} -> {mutant.new}",
)
def test_a_mutant_is_noticed(mutant: Mutant, checkout: Path) -> None:
    path, source = mutant.path(checkout), mutant.read(checkout)
    path.write_text(mutant.applied(source))
    try:
        status, output = run_tests(checkout, mutant.tests, 120)
    finally:
        path.write_text(source)
    # It survives with 0; any other status but 1, such as that of nothing collected, proves nothing.
    assert status == 1, f"pytest's exit status is {status}; write a test, or a reason why it may survive:\n{output}"


if __name__ == "__main__":
    sys.exit(pytest.main(["--noconftest", __file__, *sys.argv[1:]]))
