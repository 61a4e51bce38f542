"""Tell a cluster's jobs where a test begins and ends, and fail a test that never entered a job or a fault."""

import time
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.errors import UsageError
from nomad_testkit.plugin.evidence_hooks import cluster_of, current_cluster
from nomad_testkit.plugin.pausing import has_prompt
from nomad_testkit.slips import Block, collected_blocks

if TYPE_CHECKING:
    from nomad_testkit.jobs.own_jobs import OwnJobs

_running = pytest.StashKey["pytest.Item | None"]()
"""The test whose setup or call is running."""
_blocks = pytest.StashKey[list[Block]]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    """Begin a test."""
    __tracebackhide__ = True
    _begin_test(current_cluster(item.config))
    with _phase(item):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, object, object]:
    """Begin the test in a cluster that is only deployed for it, and notice a fixture that shares `environment()`."""
    __tracebackhide__ = True
    began = time.monotonic()
    value = yield
    cluster: Any = value if fixturedef.argname == "nomad_cluster" else current_cluster(request.config)
    if _own_jobs(cluster) and cluster.changes.was_exposed_since(began):
        request.addfinalizer(cluster.changes.keep_exposed())
    item = request.config.stash.get(_running, None)
    if fixturedef.argname == "nomad_cluster" and item and (own := _own_jobs(value)):
        _begin_test(value)
        _postpone_stops(own, item)
    return value


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Fail a passing test for what it has not entered; a failing one may not have got that far."""
    __tracebackhide__ = True
    with _phase(item):
        yield
    if forgotten := [block for block in item.stash[_blocks] if not block.was_entered()]:
        lines = [f"{block.what} had no effect, because no `with` block has entered it" for block in forgotten]
        lines += dict.fromkeys(f"write `with` at {block.file}:{block.line}" for block in forgotten)
        raise UsageError("\n".join(lines))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """End a test after its fixtures, which may check that its services are gone."""
    __tracebackhide__ = True
    item.stash[_blocks] = []
    try:
        return (yield)
    finally:
        if own := _own_jobs(current_cluster(item.config)):
            own.end_test()


@contextmanager
def _phase(item: pytest.Item) -> Iterator[None]:
    """Cover the setup or the call of a test. At a failure, the jobs of its fixtures still run."""
    __tracebackhide__ = True
    item.config.stash[_running] = item
    if own := _own_jobs(current_cluster(item.config)):
        _postpone_stops(own, item)
    try:
        with collected_blocks() as blocks:
            yield
    except (Exception, pytest.fail.Exception) as error:
        _note_jobs(error, item)
        raise
    finally:
        item.config.stash[_running] = None
        if own := _own_jobs(current_cluster(item.config)):
            own.postponed.keep()
    item.stash.setdefault(_blocks, []).extend(blocks)


def _begin_test(cluster: Any) -> None:
    if own := _own_jobs(cluster):
        own.begin_test()
        cluster.changes.begin_test()


def _postpone_stops(own: OwnJobs, item: pytest.Item) -> None:
    if has_prompt(item.config):
        # A finalizer runs before those of the test's fixtures, and also if the user quits at the prompt.
        own.postponed.at_teardown = item.addfinalizer


def _note_jobs(error: BaseException, item: pytest.Item) -> None:
    if own := _own_jobs(cluster_of(item)):
        for job in own.of_test():
            job.note_tasks(error)


def _own_jobs(cluster: object) -> OwnJobs | None:
    """Return None without a cluster, and for whatever else an overridden fixture may return."""
    own: OwnJobs | None = vars(cluster).get("_own_jobs") if hasattr(cluster, "__dict__") else None
    return own
