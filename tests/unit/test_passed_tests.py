"""A suite goes on after an interruption, and takes no pass for granted that it has not seen."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from support.running import passed_tests

pytestmark = pytest.mark.ci


Run = Callable[..., tuple[str, bool]]
TESTS = """
import os, pytest

@pytest.mark.parametrize("name", "abc")
def test_it(name, request):
    with open("ran", "a") as file:
        file.write(name)
    if name == "b":
        exec(os.environ["IN_B"])
"""


@pytest.fixture
def run(tmp_path: Path) -> Run:
    """Return a function that runs three tests, and gives the names of those that ran and whether the session passed."""
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    for name, text in {"tests/hosts/one/test_it.py": TESTS, "nomad_testkit/code.py": "", "pytest.ini": ""}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    def run(*options: str, in_b: str = "", resume: bool = True) -> tuple[str, bool]:
        (tmp_path / "ran").write_text("")
        own = {"IN_B": in_b, "PYTHONPATH": str(Path(passed_tests.__file__).parents[2])}
        own |= {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONDONTWRITEBYTECODE": "1"}
        command = [sys.executable, "-m", "pytest", "-p", "support.running.passed_tests", "--outcomes=kept/one.jsonl"]
        command += [*options, *(["--resume"] if resume else [])]
        status = subprocess.call(command, cwd=tmp_path, env=os.environ | own)
        return "".join(sorted((tmp_path / "ran").read_text())), status == 0

    return run


@pytest.mark.parametrize(
    ("in_b", "left"),
    [
        ("os.kill(os.getpid(), 9)", "bc"),
        ("raise KeyboardInterrupt", "bc"),
        ("assert False", "b"),
        ("request.addfinalizer(lambda: 1 / 0)", "b"),
        (
            "import support.running.artifact_scan as s; request.config.stash[s.FINDINGS] = ['a secret']; assert False",
            "abc",
        ),
    ],
)
def test_it_goes_on_with_what_has_not_passed(run: Run, in_b: str, left: str) -> None:
    assert not run(in_b=in_b)[1]
    assert run() == (left, True)


def test_a_pass_counts_for_the_content_that_was_tested(run: Run, tmp_path: Path) -> None:
    assert run("--setup-only") == ("", True)
    assert run() == ("abc", True)
    (tmp_path / "CHANGELOG.md").write_text("changed")
    assert run() == ("", True)
    assert run("-k", "misspelt") == ("", False)
    for name in ("nomad_testkit/code.py", "tests/hosts/one/data.hcl"):
        (tmp_path / name).write_text("# changed")
        assert run("--unaffected") == ("", True)
        assert run() == ("abc", True)
    assert run(resume=False, in_b="assert False") == ("abc", False)
    assert run("--unaffected") == ("b", True)


def test_workers_remember_too(run: Run) -> None:
    assert [run("-p", "xdist.plugin", "-n", "1") for _ in range(2)] == [("abc", True), ("", True)]


def test_a_skip_is_no_pass(run: Run) -> None:
    assert run(in_b="pytest.skip()") == ("abc", True)
    assert run() == ("b", True)
