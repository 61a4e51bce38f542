"""Programs, examples and files of earlier releases work with this one.

Each folder is of one release, which made what is in it: its surface, programs and pages that use it, its examples and
what it stored. Nothing in it is ever edited. CONTRIBUTING.md says how to add a release, and how to change a name.
"""

import ast
import dataclasses
import inspect
import json
import re
import shlex
import shutil
import sqlite3
import sys
import tomllib
import warnings
from collections.abc import Iterator
from contextlib import closing
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, Union, get_origin
from unittest.mock import Mock

import click
import pytest
import release_surface
from earlier_releases import releases_with
from packaging.version import Version

from nomad_testkit import Cluster, Example, Settings, __version__, audit
from nomad_testkit.cli import main
from nomad_testkit.report.history.store import RunHistory
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.embedded.imported import imported_images

HERE = Path(__file__).parent
RELEASES = releases_with("surface.txt")
CORRECTED = {
    "nomad_testkit.checks.ClusterView.obstacles(self)": "views may have them, and need not",
    "nomad_testkit.checks.base.ClusterView.obstacles(self)": "views may have them, and need not",
    "nomad_testkit.checks.healing.Attempt(acknowledged, error=..., leader=...)": "0.2 has the leader second",
}
"""What earlier releases had that is wrong now, and why; the changelog names what users may notice."""
UNDECLARED = {
    *("ObservationT", "T", "T_co", "brief", "did_you_mean", "driver_states", "explained", "full_message", "headline"),
    *("name_of", "near_miss", "root_cause", "run_of", "seen_in", "verdicts"),
}
"""Helpers that were in a documented module, but on no page. They keep working; the reference does not offer them."""
BY_KEYWORD = {"0.4": "nomad_testkit.Settings("}
"""0.4 moved the positions of 0.3's arguments, which are restored."""


@pytest.fixture(autouse=True)
def _old_names_warn() -> Iterator[None]:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        yield


@pytest.fixture(autouse=True)
def _own_rules_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """Old programs register audit rules, which other tests of this process would count."""
    registry = import_module("nomad_testkit.audit.rule")
    monkeypatch.setattr(registry, "_RULES", {one.id: one for one in audit.rules()})


@cache
def present() -> set[str]:
    return {*release_surface.commands(), *release_surface.plugin()}


def lacking(line: str) -> str | None:
    """Say what keeps a line of an old surface from being used as it was."""
    path, _, arguments = line.partition("(")
    if not path.startswith("nomad_testkit."):
        return None if line in present() else "it is gone"
    try:
        found = resolved(path)
    except (AttributeError, ImportError) as error:
        return str(error)
    if get_origin(found) is Union:  # up to Python 3.13 it seemed callable, though a call failed
        return None
    if getattr(found, "__objclass__", None) is dict:  # its methods have a signature only on newer Pythons
        return None
    return unfit(arguments.removesuffix(")"), found) if "(" in line else None


def resolved(path: str) -> Any:
    """Return what a dotted name means; None for a field without a default, which only instances have."""
    top, *names = path.split(".")
    found: Any = import_module(top)
    for name in names:
        fields = {field for parent in getattr(found, "__mro__", ()) for field in getattr(parent, "__annotations__", {})}
        if inspect.ismodule(found) and not hasattr(found, name):  # as `from found import name` looks for it
            found = import_module(f"{found.__name__}.{name}")
        else:
            found = getattr(found, name, None) if name in fields else getattr(found, name)
    return found


def unfit(arguments: str, function: Any) -> str | None:
    """Call it as the old signature allows: by position, by keyword, and with what is required alone."""
    space: dict[str, Any] = {}
    exec(f"def old({arguments}): ...", space)
    old = list(inspect.signature(space["old"]).parameters.values())
    now = inspect.signature(function, follow_wrapped=False)
    by_position = [one.name for one in old if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]
    by_keyword = {one.name: 1 for one in old if one.kind is one.KEYWORD_ONLY}
    first = [one.name for one in old if one.kind is one.POSITIONAL_ONLY or one.name == "self"]
    named = {one.name: 1 for one in old if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)}
    required = {one.name: 1 for one in old if one.default is one.empty and one.name in named}
    try:
        now.bind(*by_position, **by_keyword)
        for keywords in (named, required):
            now.bind(*first, **{name: 1 for name in keywords if name not in first})
    except TypeError as error:
        return str(error)
    order = [one.name for one in now.parameters.values() if one.kind is one.POSITIONAL_OR_KEYWORD]
    return f"the order is {order} now" if order and order[: len(by_position)] != by_position else None


@pytest.mark.parametrize("release", RELEASES)
def test_everything_that_a_release_offered_is_still_there(release: str) -> None:
    surface = (HERE / release / "surface.txt").read_text()
    if call := BY_KEYWORD.get(release):
        surface = surface.replace(call, f"{call}*, ")
    # 0.9 wrapped each judge in a function that only passed its arguments on.
    lines = surface.replace(".judge(*args, **kwargs)", ".judge(self, observed)").splitlines()
    assert len(lines) > 600
    broken = {line: why for line in lines if (why := lacking(line)) and line not in CORRECTED}
    assert broken == {}


def test_the_version_is_above_every_archived_release() -> None:
    """Otherwise the next release would report the number of the last one."""
    assert tomllib.loads((HERE.parents[1] / "pyproject.toml").read_text())["project"]["version"] == __version__
    assert Version(__version__) > max(map(Version, RELEASES))


def test_settings_after_those_of_0_4_are_keyword_only() -> None:
    assert [field.name for field in dataclasses.fields(Settings) if not field.kw_only][-1] == "from_ami"


@pytest.mark.parametrize("release", RELEASES)
def test_the_public_api_declares_what_a_release_offered(release: str) -> None:
    declared = [resolved(f"{module}.{name}") for module, names in release_surface.PUBLIC.items() for name in names]
    offered = re.findall(
        r"^(nomad_testkit(?:\.[a-z_]+)*\.\w+)(?:\(|$)", (HERE / release / "surface.txt").read_text(), re.MULTILINE
    )
    assert len(offered) > 100
    missing = {name.rpartition(".")[2] for name in offered if not any(resolved(name) is one for one in declared)}
    assert missing - UNDECLARED == set()


@pytest.mark.parametrize("module", ["", ".audit", ".checks", ".faults", ".faults.linearizability", ".operations"])
def test_a_package_exports_only_what_is_declared(module: str) -> None:
    exported = {*import_module(f"nomad_testkit{module}").__all__} - {"__version__"}
    assert exported == {*release_surface.PUBLIC[f"nomad_testkit{module}"]}


def test_pages_and_examples_import_only_what_is_declared() -> None:
    root = HERE.parents[1]
    pages = [
        root / "README.md",
        *root.glob("docs/**/*.md"),
        *root.glob("examples/**/*.md"),
        *root.glob("examples/**/*.py"),
    ]
    lines = re.findall(r"from (nomad_testkit[\w.]*) import ([\w, ]+|\([^)]*\))", "\n".join(map(Path.read_text, pages)))
    used = {(module, name) for module, names in lines for name in re.findall(r"\w+", names)}
    assert ("nomad_testkit.checks", "RaftPeers") in used
    public = release_surface.PUBLIC
    assert [one for one in used if one[1] not in public.get(one[0], ()) and ".".join(one) not in public] == []


def unparsed(line: str) -> str | None:
    """Say why a command line does not fit the commands, options and arguments; nothing is run, and no value read."""
    command: click.Command = main
    words = shlex.split(line)[1:]
    while isinstance(command, click.Group) and words and words[0] in command.commands:
        command = command.commands[words.pop(0)]
    context = click.Context(command, **command.context_settings)
    try:
        values, rest, _ = command.make_parser(context).parse_args(words)
    except click.UsageError as error:
        return error.format_message()
    missing = [one.name for one in command.params if one.required and not isinstance(values.get(one.name), str | tuple)]
    return f"{rest} is too much, {missing} is missing" if rest or missing else None


@pytest.mark.parametrize("release", RELEASES)
def test_the_command_lines_of_its_pages_still_fit(release: str) -> None:
    lines = (HERE / release / "commands.txt").read_text().splitlines()
    assert len(lines) > 30
    assert {line: why for line in lines if (why := unparsed(line))} == {}


def programs() -> Iterator[Any]:
    for release in RELEASES:
        text = (HERE / release / "programs.md").read_text()
        found = re.findall(r"## ([^\n]*)\n\n```python\n(.*?)```", text, re.DOTALL)
        assert len(found) == text.count("```python"), f"{release}: expected a heading right above each program"
        for title, program in found:
            yield pytest.param(program, id=f"{release}: {title}")


@pytest.mark.parametrize("program", list(programs()))
def test_a_program_still_runs(program: str) -> None:
    exec(compile(program, "program", "exec"), {"__name__": "program"})


@pytest.mark.parametrize("page", sorted(HERE.glob("*/docs/*.md")), ids=lambda path: str(path.relative_to(HERE)))
def test_the_files_of_a_page_can_still_be_imported(page: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """And their tests that need no cluster pass. Of blocks that are no files, the imports are tried."""
    monkeypatch.syspath_prepend(tmp_path)
    blocks = re.findall(r"(?:<!-- file: (\w+)\.py -->\n)?```python\n(.*?)```", page.read_text(), re.DOTALL)
    assert blocks
    for name, _ in blocks:  # the last page's file, or pytest's own conftest
        monkeypatch.delitem(sys.modules, name, raising=False)
    for name, program in blocks:
        if not name:
            imports: list[ast.stmt] = [
                one for one in ast.parse(program).body if isinstance(one, ast.Import | ast.ImportFrom)
            ]
            exec(compile(ast.Module(imports, []), str(page), "exec"), {})
            continue
        (tmp_path / f"{name}.py").write_text(program)
        for key, test in vars(import_module(name)).items():
            if key.startswith("test_") and not inspect.signature(test).parameters:
                test()


@pytest.mark.parametrize(
    "folder",
    sorted(path.parent for path in HERE.glob("*/examples/*/example.toml")),
    ids=lambda p: str(p.relative_to(HERE)),
)
def test_an_example_still_means_the_same(folder: Path) -> None:
    old, now = Example.load(folder), Example.load(folder.name)
    assert (old.sizes, old.roles, old.groups) == (now.sizes, now.roles, now.groups)
    assert all(b"/run-consul" in group.module.user_data for group in old.rendered)


@pytest.fixture(params=RELEASES)
def state(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The state folder as a release left it, but for its paths and keys."""
    folder = shutil.copytree(HERE / request.param / "state", tmp_path / "state")
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(folder))
    return folder


def test_the_history_of_runs_goes_on(state: Path) -> None:
    with closing(sqlite3.connect(state / "history.sqlite3")) as file:
        stored = set(file.execute("SELECT run_id, name, seconds FROM figures WHERE kind = 'phase'"))
    history = RunHistory()
    before = history.last()
    assert len(stored) == 4
    assert {(run.run_id, *phase) for run in before for phase in run.phases.items()} == stored
    history.append([dataclasses.replace(before[0], run_id="nt-20261225-000001")])
    assert len(history.last()) == len(before) + 1


def test_runs_that_were_left_up_can_be_used(state: Path) -> None:
    described, images = dict(Run.described()), imported_images()
    assert len(described) + len(images) == 2  # a cluster and an AMI, which up to 0.3 was a run too
    for image in images:
        facts = json.loads((image.folder / "ami.json").read_text())
        assert {"format": 1, "release": facts["release"], **dataclasses.asdict(image)} == {"build": {}, **facts}
    ((run, description),) = [(run, facts) for run, facts in described.items() if run.name == "kept"]
    assert {"IAM role", "auto scaling group", "key pair"} <= {entry.kind for entry in run.journal.left()}
    example = Example.from_description(description["example"])
    cluster = Cluster.from_description(description, target=Mock(), example=example)
    assert sorted(cluster.names.values()) == ["clients-0", "servers-0"]
    assert cluster.servers[0].address == description["hosts"][-1]["address"]
