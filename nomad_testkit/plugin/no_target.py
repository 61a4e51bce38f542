"""End a session whose target cannot be opened, as without root, at the first test that reports it.

Tests that need no target still run. Until they have, those that need it are skipped.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

import pytest

from nomad_testkit.plugin import fixtures
from nomad_testkit.plugin.session import is_night

_FIXTURE = "nomad_target"
_STOPPING = "stopping: all other tests need a cluster too"
_failure = pytest.StashKey[tuple["pytest.FixtureDef[Any]", BaseException]]()


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, object, object]:
    """Record why the plugin's own fixture has opened no target."""
    __tracebackhide__ = True
    try:
        return (yield)
    except (Exception, pytest.fail.Exception) as error:
        if fixturedef.argname == _FIXTURE and fixturedef.func.__module__ == fixtures.__name__:
            request.config.stash[_failure] = (fixturedef, error)
        raise


def is_cause(config: pytest.Config, error: BaseException) -> bool:
    """Return whether an error is the one that has kept the target from opening."""
    return _failure in config.stash and config.stash[_failure][1] is error


def stop_if_futile(item: pytest.Item) -> None:
    """End the session after a test that had no target, unless another test can run without one."""
    if is_night(item.config):  # its verdict needs a result of each planned test
        return
    failed, items = item.config.stash[_failure][0], item.session.items
    is_worker = hasattr(item.config, "workerinput")  # it does not know which tests the others have run
    left = [one for one in items if one is not item] if is_worker else items[items.index(item) + 1 :]
    if left and all(_definition_for(one) is failed for one in left):
        item.session.shouldfail = _STOPPING


def _definition_for(item: pytest.Item) -> pytest.FixtureDef[Any] | None:
    info: Any = getattr(item, "_fixtureinfo", None)
    definitions = info.name2fixturedefs.get(_FIXTURE) if info else None
    return definitions[-1] if definitions else None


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
