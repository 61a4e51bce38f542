"""The tests and the commands that the last release shows pass on one cluster of this release."""

import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from support.documents import Block, blocks
from support.labs.page_shell import Shell, follow, shell_in

pytestmark = pytest.mark.ci

_OWN_CLUSTER = re.compile(r"(?m)^nomad-testkit (up|down) .*$")


@pytest.fixture(scope="session")
def desk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """A shell whose state has the cluster of the README."""
    with shell_in(tmp_path_factory.mktemp("desk")) as made:
        up = "nomad-testkit up nomad-consul-colocated-cluster --name desk --servers 1 --clients 2 --timeout 600\n"
        assert made.run(up)[0] == 0
        yield made


@pytest.fixture
def beside(desk: Shell, tmp_path: Path) -> Shell:
    """A new shell in an empty directory, which finds that cluster."""
    (tmp_path / "work").mkdir()
    return Shell(tmp_path / "work", desk.environment)


def while_its_cluster_is_up(page: Path) -> list[Block]:
    """List a page's files and commands up to its `down`, for the shared cluster. What they print is free to change."""
    steps = []
    for block in blocks(page):
        if block.runs or "file" in block.notes:
            steps.append(replace(block, text=_OWN_CLUSTER.sub("true", block.text)))
        if block.runs and "nomad-testkit down " in block.text:
            return steps
    raise AssertionError(f"{page} takes no cluster down")


@pytest.mark.parametrize("page", ["README.md", "docs/how-to/command-line.md"])
def test_the_commands_of_a_page(page: str, source: Path, beside: Shell) -> None:
    steps = while_its_cluster_is_up(source / page)
    assert any(block.runs for block in steps)
    follow(steps, beside)


def test_the_example_tests(source: Path, beside: Shell) -> None:
    """Without the tests for other kinds of clusters, and the conftest.py that deploys one."""
    examples = beside.folder / "examples"
    for folder in {file.parent for file in source.glob("examples/*/test_*.py")}:
        shutil.copytree(folder, examples / folder.name, ignore=shutil.ignore_patterns("conftest.py", "test_consul.py"))
    status, printed = beside.run("pytest --nomad-attach desk -m 'not encrypted' examples\n")
    assert (status, " passed" in printed) == (0, True)
