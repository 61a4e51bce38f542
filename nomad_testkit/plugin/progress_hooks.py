"""Show the steps of a bundled test while it runs: a rollout takes minutes, and pytest prints only its result."""

from collections.abc import Generator

import pytest

from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.session import progress_of


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Show what the package logs during one phase of a bundled test."""
    __tracebackhide__ = True
    if not topologies.bundled_module(item.path):
        return (yield)
    from nomad_testkit.deployment.log_progress import logs_shown
    from nomad_testkit.deployment.progress import LiveProgress

    if not isinstance(progress := progress_of(item.config), LiveProgress):
        return (yield)
    with logs_shown(progress):
        return (yield)


pytest_runtest_setup = pytest_runtest_teardown = pytest_runtest_call
