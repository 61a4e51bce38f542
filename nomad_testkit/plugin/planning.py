"""Collect the project's own tests for a night, and list the tests that a whole night has.

The list is made before any option or hook can deselect a test.
"""

import os
from collections.abc import Generator, Iterable, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.bundled_suites import COMPARE, JOBS_TEST, OWN_TESTS, SUITES
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.session import SETTINGS, redacted
from nomad_testkit.settings import Settings

PLANNED = pytest.StashKey[dict[str, None]]()
"""The subjects of the planned tests."""
_SUBJECT = pytest.StashKey[str]()
_COLLECTED = pytest.StashKey[set[Path]]()
_OF_CLUSTERS = ("test_cluster::", "test_terraform::")
_SUITE = Path(__file__).parents[1] / "suite"


def pytest_sessionstart(session: pytest.Session) -> None:
    """Collect the project's tests too. As arguments, they would change which ini file pytest reads."""
    config = session.config
    if config.args[:1] == ["nomad_testkit.suite"]:  # not for a command that repeats one test
        config.args += [str(path) for path in _own_paths(config) if str(path) not in config.args]


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector: pytest.Collector, name: str, obj: object) -> Generator[None, Any, Any]:
    """Note the tests of a function, before --last-failed can drop them."""
    made = yield
    if not (suites := collector.config.option.nomad_planned):
        return made
    nodes = made if isinstance(made, list) else [made]
    for item in (node for node in nodes if isinstance(node, pytest.Item)):
        _plan(item)
    # The project's `python_functions` may not match it.
    if not made and name.startswith("test_") and callable(obj) and collector.path in _modules_of(suites):
        collector.config.stash.setdefault(PLANNED, {})[f"{collector.path.stem}::{name}"] = None
    return made


@pytest.hookimpl(wrapper=True)
def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> Generator[None, bool | None, bool | None]:
    """Note the project's files that --ignore or --ignore-glob leaves out; `collect_ignore` says what is no test."""
    if any(collection_path.is_relative_to(path) for path in _own_paths(config)):
        patterns = [*(config.option.ignore or ()), *(config.option.ignore_glob or ())]
        if any(fnmatch(str(collection_path), os.path.abspath(one)) for one in patterns):  # noqa: PTH100 - as pytest
            config.stash.setdefault(PLANNED, {})[f"the tests of {collection_path.name}"] = None
    return (yield)


def pytest_itemcollected(item: pytest.Item) -> None:
    """Note the tests that are no functions, such as those of unittest."""
    if item.config.option.nomad_planned:
        _plan(item)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """In a night of a project that has only jobs, the tests of our own hosts are neither run nor planned."""
    if not request_of(config).has_only_jobs:
        return
    of_hosts = [
        item
        for item in items
        if topologies.bundled_module(item.path) not in ("", COMPARE.name) and subject_of(item) != JOBS_TEST
    ]
    items[:] = [item for item in items if item not in of_hosts]
    config.hook.pytest_deselected(items=of_hosts)
    planned = config.stash.get(PLANNED, {})
    for subject in [one for one in planned if one.startswith(_OF_CLUSTERS) and one != JOBS_TEST]:
        del planned[subject]


def _plan(item: pytest.Item) -> None:
    config = item.config
    if is_own(item) and not item.get_closest_marker(OWN_TESTS):
        item.add_marker(OWN_TESTS)
        asked, topology = topologies.asked_for(item), topology_of(item)
        if topology and asked and topology not in asked:
            item.add_marker(pytest.mark.skip(reason=f"the night's cluster is {topology}, not {' or '.join(asked)}"))
    if any(item.get_closest_marker(suite) for suite in config.option.nomad_planned):
        config.stash.setdefault(PLANNED, {})[subject_of(item)] = None
        config.stash.setdefault(_COLLECTED, set()).add(item.path)


def planned_tests(config: pytest.Config) -> list[str]:
    """List the subjects of the planned tests. A planned file or directory without any stands for itself."""
    collected = config.stash.get(_COLLECTED, set())
    paths = [*_modules_of(config.option.nomad_planned), *_own_paths(config)]
    empty = [path for path in paths if not any(file.is_relative_to(path) for file in collected)]
    return [*config.stash.get(PLANNED, {}), *(f"the tests of {path.name}" for path in empty)]


def subject_of(item: pytest.Item) -> str:
    """Name a test alike on every machine, and in a night also with every topology."""
    name = "::".join(node.name for node in item.listchain() if isinstance(node, pytest.Class | pytest.Item))
    function, _, parameters = name.partition("[")
    if item.config.option.nomad_planned and topologies.MARKER in getattr(getattr(item, "callspec", None), "params", ()):
        words = parameters.removesuffix("]").split("-")
        with suppress(ValueError):
            words.remove(topologies.used_by(item) or "")
        name = f"{function}[{'-'.join(words)}]" if words else function
    file = topologies.bundled_module(item.path) or os.path.relpath(item.path, item.config.rootpath)
    if _SUBJECT not in item.stash:  # a secret that becomes known later must not change it
        item.stash[_SUBJECT] = redacted(f"{file}::{name}") if "[" in name and is_own(item) else f"{file}::{name}"
    return item.stash[_SUBJECT]


def is_own(node: Any) -> bool:
    """Return whether a test is one of the project's, in a night."""
    is_named = any(node.path.is_relative_to(path) for path in _own_paths(node.config))
    return is_named and not topologies.bundled_module(node.path)


def topology_of(node: Any) -> str | None:
    """Return the topology of the night's cluster for a test of the project; None for any other test."""
    return topologies.of_night(node.config) if is_own(node) else None


def _own_paths(config: pytest.Config) -> Sequence[Path]:
    settings = config.stash[SETTINGS]
    return settings.tests if isinstance(settings, Settings) and OWN_TESTS in config.option.nomad_planned else ()


def _modules_of(suites: Iterable[str]) -> list[Path]:
    modules = [module for suite in SUITES if suite.name in suites for module in suite.modules]
    return [_SUITE / f"{module.name}.py" for module in modules if module.name]
