"""End a session whose target cannot be opened, as without root, at the first test that reports it.

Tests that need no target still run. Until they have, those that need it are skipped.
"""

from collections.abc import Generator
from typing import Any

import pytest

from nomad_testkit.errors import PreflightError, wrapped_errors
from nomad_testkit.plugin import fixtures
from nomad_testkit.plugin.session import is_night

_FIXTURE = "nomad_target"
_STOPPING = "stopping: all other tests need a cluster too"
_failure = pytest.StashKey[BaseException]()


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, object, object]:
    """Record why no target could be opened."""
    __tracebackhide__ = True
    try:
        return (yield)
    except (Exception, pytest.fail.Exception) as error:
        # A bundled suite that opens a target with other settings may fail for reasons of its own.
        is_of_the_machine = any(isinstance(link, PreflightError) for link in wrapped_errors(error))
        if _is_ours(fixturedef) and (is_of_the_machine or fixturedef.func.__module__ == fixtures.__name__):
            request.config.stash[_failure] = error
        raise


def is_cause(config: pytest.Config, error: BaseException) -> bool:
    """Return whether an error is the one that has kept the target from opening."""
    return config.stash.get(_failure, None) is error


def stop_if_futile(item: pytest.Item) -> None:
    """End the session after a test that had no target, unless another test can run without one."""
    if is_night(item.config):  # its verdict needs a result of each planned test
        return
    items = item.session.items
    is_worker = hasattr(item.config, "workerinput")  # it does not know which tests the others have run
    left = [one for one in items if one is not item] if is_worker else items[items.index(item) + 1 :]
    if left and all(map(_takes_our_target, left)):
        item.session.shouldfail = _STOPPING


def _takes_our_target(item: pytest.Item) -> bool:
    """Return whether a test takes one of the package's fixtures for a target, also through overrides that extend it."""
    info: Any = getattr(item, "_fixtureinfo", None)
    for definition in reversed(info.name2fixturedefs.get(_FIXTURE, ()) if info else ()):
        if _is_ours(definition):
            return True
        if _FIXTURE not in definition.argnames:
            break
    return False


def _is_ours(definition: pytest.FixtureDef[Any]) -> bool:
    return definition.argname == _FIXTURE and definition.func.__module__.startswith("nomad_testkit.")


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session: pytest.Session) -> Generator[None, object, object]:
    """Exit with the status of failed tests: pytest-xdist takes a worker's stop for an interrupt."""
    try:
        return (yield)
    except KeyboardInterrupt as interrupt:
        if interrupt.args != (_STOPPING,):
            raise
        session.shouldfail = _STOPPING
        raise session.Failed(_STOPPING) from None
