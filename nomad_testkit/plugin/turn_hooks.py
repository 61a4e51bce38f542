"""Give a test that changes hosts the workers' cluster to itself.

A test that is seen to do so waits before it begins. Any other waits at its first change, and other tests may change the
cluster meanwhile.
"""

import sys
from collections.abc import Generator, Iterator
from contextlib import suppress
from functools import partial
from types import CodeType, FunctionType, LazyImportType, ModuleType
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.session import WORKERS

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.plugin.xdist_turns import Turns

_CLUSTER = "nomad_cluster"
_CHANGING_FIXTURES = ("nomad_faults", "nomad_vault")
_item = pytest.StashKey[pytest.Item]()
"""The test that began last."""
_shared: pytest.StashKey[tuple[Cluster, Turns] | None] = pytest.StashKey()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Wait for a test's turn."""
    item.config.stash[_item] = item
    shared = item.config.stash.get(_shared, None)
    asks_later = "request" in getattr(getattr(item, "_fixtureinfo", None), "argnames", ())  # as pytest-bdd's tests do
    if shared and (asks_later or topologies.uses(item, _CLUSTER)):
        shared[1].take(alone=changes_hosts(item))


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, object, object]:
    """Wait for the turn of a cluster's first test."""
    __tracebackhide__ = True
    cluster = yield
    config = request.config
    if fixturedef.argname != _CLUSTER or not hasattr(config, "workerinput") or WORKERS not in config.stash:
        return cluster
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.plugin.xdist_cluster import catch_up

    if isinstance(cluster, Cluster) and (
        turns := config.stash[WORKERS].turns(cluster.run_id, partial(catch_up, cluster))
    ):
        config.stash[_shared] = cluster, turns
        cluster.changes.before_change = partial(turns.take, alone=True)
        turns.take(alone=changes_hosts(config.stash[_item]))
    return cluster


def pytest_fixture_post_finalizer(fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> None:
    """Take no more turns after the cluster's teardown."""
    if fixturedef.argname == _CLUSTER and (shared := request.config.stash.get(_shared, None)):
        shared[1].release()
        request.config.stash[_shared] = None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """End a test's turn, unless a fixture of a wider scope still has a fault or a drain."""
    __tracebackhide__ = True
    try:
        return (yield)
    finally:
        if shared := item.config.stash.get(_shared, None):
            from nomad_testkit.faults.journal import FaultJournal

            if FaultJournal.of(shared[0]).is_empty:
                shared[1].release()


def changes_hosts(item: pytest.Item) -> bool:
    """Return whether a test takes a fixture that changes hosts, or its code refers to an operation that does."""
    if topologies.uses(item, *_CHANGING_FIXTURES):
        return True
    info: Any = getattr(item, "_fixtureinfo", None)
    fixtures = [definitions[-1] for definitions in info.name2fixturedefs.values() if definitions] if info else []
    left = [getattr(item, "function", None), *(one.func for one in fixtures if one.scope == "function")]
    followed: set[FunctionType] = set()
    while left:
        found = left.pop()
        if not isinstance(found, FunctionType | type) or found in followed:
            continue
        if vars(found).get("_changes_hosts"):
            return True
        if isinstance(found, FunctionType) and _is_test_code(found, item):
            followed.add(found)
            left += _referred_to(found)
    return False


def _is_test_code(function: FunctionType, item: pytest.Item) -> bool:
    """Helpers are followed, but not libraries."""
    package = str(function.__module__).partition(".")[0]
    if "__wrapped__" in vars(function) or function.__globals__.get("__file__") == str(item.path):
        return True
    is_installed = "site-packages" in function.__code__.co_filename
    return not (is_installed or package == "nomad_testkit" or package in sys.stdlib_module_names)


def _referred_to(function: FunctionType) -> list[object]:
    """List the globals that a function's code names, and their members if they are modules."""
    names = set(_names(function.__code__))
    found = [_resolved(function.__globals__[name]) for name in names & function.__globals__.keys()]
    found += [sys.modules[name] for name in names & sys.modules.keys()]  # an import inside the function
    for value in found:  # it grows by the modules' modules
        if isinstance(value, ModuleType):
            members = [_resolved(vars(value)[name]) for name in names & vars(value).keys()]
            found += [member for member in members if not any(member is known for known in found)]
    return [*found, vars(function).get("__wrapped__")]


def _resolved(value: object) -> object:
    """Return what a lazy import stands for. One that fails is left to the test that uses it."""
    if isinstance(value, LazyImportType):
        with suppress(Exception):
            return value.resolve()
    return value


def _names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)
