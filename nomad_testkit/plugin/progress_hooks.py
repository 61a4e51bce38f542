"""Show the steps of a bundled test while it runs: a rollout takes minutes, and pytest prints only its result."""

from __future__ import annotations

import logging
import textwrap
import threading
from collections.abc import Generator
from typing import TYPE_CHECKING

import pytest

from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.session import progress_of, redacted

if TYPE_CHECKING:
    from nomad_testkit.deployment.progress import LiveProgress

_WAITS = "nomad_testkit.wait"
_LOGGERS = (
    "nomad_testkit.cluster.steps",
    "nomad_testkit.jobs",
    "nomad_testkit.operations",
    "nomad_testkit.provision",
    "nomad_testkit.suite",
    _WAITS,
)
_SILENT_SECONDS = 18.0
"""A wait is shown only after so long without another line; a deployment shows its own more often."""
_WAIT_LENGTH = 200


class _Shown(logging.Handler):
    """Passes log records on as lines of progress, until it is closed."""

    def __init__(self, progress: LiveProgress) -> None:
        super().__init__(logging.INFO)
        self._progress: LiveProgress | None = progress

    def emit(self, record: logging.LogRecord) -> None:
        if self._progress is None:
            return
        text = redacted(record.getMessage())
        if record.name != _WAITS:
            self._progress(text)
        # Other threads watch hosts or send traffic; their waits do not hold up the test.
        elif record.thread == threading.main_thread().ident and self._progress.silent_seconds >= _SILENT_SECONDS:
            self._progress(textwrap.shorten(text, _WAIT_LENGTH, placeholder=" ..."))

    def close(self) -> None:
        self.acquire()  # another thread must not suspend capturing while pytest does
        self._progress = None
        self.release()
        super().close()


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Show what the package logs during one phase of a bundled test."""
    __tracebackhide__ = True
    if not topologies.bundled_module(item.path):
        return (yield)
    from nomad_testkit.deployment.progress import LiveProgress

    if not isinstance(progress := progress_of(item.config), LiveProgress):
        return (yield)
    handler = _Shown(progress)
    levels = {logger: logger.level for logger in map(logging.getLogger, _LOGGERS)}
    for logger in levels:
        logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))
        logger.addHandler(handler)
    try:
        return (yield)
    finally:
        handler.close()
        for logger, level in levels.items():
            logger.removeHandler(handler)
            logger.setLevel(level)


pytest_runtest_setup = pytest_runtest_teardown = pytest_runtest_call
