"""Keep the ids of the bundled suite's earlier releases valid in a command line: as arguments, in -k and --deselect.

`suite/moved/MODULE.toml` has the tests that a module no longer has. A key is a function, or one id with its parameters.
In `[renamed]` its value lists the successors in the module, which run instead. In `[moved]` it is a test's new file;
the test is skipped with that note, without a cluster. The run exits with 0, since the command used to pass.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.plugin import topologies

SUITE = Path(__file__).resolve().parents[1] / "suite"
_OLD_NAMES = pytest.StashKey[list[str]]()
"""The keys of `[renamed]` that lead to a test."""
_NOTES = pytest.StashKey[list[str]]()


class MovedTest(pytest.Item):
    """A test that has left the suite."""

    def runtest(self) -> None:
        """Skip it, also if pytest ignores its mark."""
        pytest.skip(next(self.iter_markers("skip")).kwargs["reason"])

    def reportinfo(self) -> tuple[Path, int, str]:
        """Return its former place."""
        return self.path, 0, self.name


class RenamedTest(pytest.Collector):
    """An old id, which stands for its successors."""

    successors: Sequence[pytest.Item] = ()

    def collect(self) -> Sequence[pytest.Item]:
        """Return the successors."""
        return self.successors


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Add nodes for the old ids that the command line has to a module of the suite."""
    report = yield
    if report.passed and isinstance(collector, pytest.Module) and collector.path.resolve().parent == SUITE:
        tests = [node for node in report.result if isinstance(node, pytest.Item)]
        report.result.extend(_old_nodes(collector, tests))
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Run a successor once if it was named twice, and not at all if --deselect has its old id."""
    if not any(_OLD_NAMES in item.stash for item in items):
        return
    seen: set[pytest.Item] = set()
    kept, deselected = list[pytest.Item](), list[pytest.Item]()
    for item in items:
        if _OLD_NAMES not in item.stash:
            kept.append(item)
        elif item not in seen:
            seen.add(item)
            (deselected if _is_deselected(item, config.getoption("deselect") or ()) else kept).append(item)
    items[:] = kept
    if deselected:
        config.hook.pytest_deselected(items=deselected)


def pytest_report_collectionfinish(config: pytest.Config) -> list[str]:
    """Show the successors of renamed tests that the command line has."""
    return config.stash.get(_NOTES, [])


def _old_nodes(module: pytest.Module, tests: Sequence[pytest.Item]) -> Iterator[pytest.Item | pytest.Collector]:
    renamed, moved = _table(module.path.stem)
    for old, new in renamed.items():
        for test in _successors(old, new, tests):
            test.stash.setdefault(_OLD_NAMES, []).append(old)
            test.extra_keyword_matches.add(old)
    existing = {name for test in tests for name in (test.name, _function(test.name))}
    words = set(re.findall(r"[^\s()]+", module.config.getoption("keyword").lower())) - {"and", "or", "not"}
    by_keyword = [old for old in moved if any(word in old.lower() for word in words)]
    named = [name for name in _named(module) if name not in existing]
    for name in dict.fromkeys((*named, *(old for old in by_keyword if old not in map(_function, named)))):
        key = name if name in renamed or name in moved else _function(name)
        if key in moved:
            note = f"{_function(name)} tests nomad_testkit, not a cluster; it moved to {moved[key]} of its repository"
            yield from _skipped(module, name, note)
        elif key in renamed:
            node = RenamedTest.from_parent(module, name=name)
            node.successors = _successors(name, renamed[key], tests)
            note = f"nomad_testkit: {name} is now {', '.join(test.name for test in node.successors)}"
            module.config.stash.setdefault(_NOTES, []).append(note)
            yield node


def _table(module: str) -> tuple[Mapping[str, Sequence[str]], Mapping[str, str]]:
    import tomllib

    file = SUITE / "moved" / f"{module}.toml"
    table: dict[str, Any] = tomllib.loads(file.read_text()) if file.exists() else {}
    return table.get("renamed", {}), table.get("moved", {})


def _named(module: pytest.Module) -> Iterator[str]:
    """Yield the tests of a module that are arguments, by its path or its dotted name."""
    for argument in module.config.args:
        place, _, name = argument.partition("::")
        path = module.config.invocation_params.dir / place
        if name and (place == f"nomad_testkit.suite.{module.path.stem}" or path.resolve() == module.path.resolve()):
            yield name


def _function(name: str) -> str:
    return name.partition("[")[0]


def _parameters(name: str) -> set[str]:
    return set(name.partition("[")[2].removesuffix("]").split("-")) - {""}


def _successors(old: str, new: Sequence[str], tests: Sequence[pytest.Item]) -> list[pytest.Item]:
    """Return the tests that take the place of an old id: of each successor, those with most of its parameters."""
    found = []
    for name in new:
        shared = {
            test: len(_parameters(old) & _parameters(test.name))
            for test in tests
            if name in (test.name, _function(test.name))
        }
        found += [test for test, count in shared.items() if count == max(shared.values())]
    return found


def _skipped(module: pytest.Module, name: str, note: str) -> Iterator[MovedTest]:
    """Yield a moved test with the marks of its topologies, so that -m selects it as before."""
    marker = module.get_closest_marker(topologies.MARKER)
    known = [one for one in (marker.args if marker else ()) if one in topologies.TOPOLOGIES]
    names = [name] if "[" in name or not known else [f"{name}[{topology}]" for topology in known]
    for one in names:
        test = MovedTest.from_parent(module, name=one)
        test.add_marker(pytest.mark.skip(reason=note))
        for topology in _parameters(one).intersection(known) if topologies.is_selected_by_topology(module) else ():
            test.add_marker(topology)
        yield test


def _is_deselected(test: Any, prefixes: Iterable[str]) -> bool:
    """Return whether --deselect, which takes the beginnings of ids, has an old id of a test."""
    module = test.nodeid.partition("::")[0]
    for prefix in prefixes:
        place, _, name = prefix.partition("::")
        for old in test.stash[_OLD_NAMES] if place == module and name else ():
            if old.startswith(name):
                return True
            siblings = [node for node in test.session.items if node.parent is test.parent]
            if old == _function(name) and test in _successors(name, [_function(test.name)], siblings):
                return True
    return False
