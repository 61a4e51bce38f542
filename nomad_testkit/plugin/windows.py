"""On Windows, tests that need a cluster fail with one sentence, and all others run."""

import traceback
from collections.abc import Generator
from pathlib import Path

import pytest

from nomad_testkit.errors import NO_WINDOWS, root_cause
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.session import CLUSTER_FIXTURES

_PACKAGE = Path(__file__).parents[1]


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Explain a test module that imports a part of this package which needs POSIX."""
    report = yield
    call = getattr(report, "call", None)
    if report.failed and call and call.excinfo:
        error = root_cause(call.excinfo.value)
        frames = traceback.extract_tb(error.__traceback__)
        is_ours = any(at.name == "<module>" and Path(at.filename).is_relative_to(_PACKAGE) for at in frames)
        if is_ours and isinstance(error, ImportError | AttributeError):
            report.longrepr = NO_WINDOWS
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fail a test before its fixtures import what Windows is missing."""
    if topologies.uses(item, *CLUSTER_FIXTURES):
        pytest.fail(NO_WINDOWS, pytrace=False)
