"""Show the steps and the long waits that the package logs as lines of progress, for pytest and the command line."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from nomad_testkit.deployment.progress import LiveProgress
from nomad_testkit.redaction import redact

_WAITS = "nomad_testkit.wait"
_LOGGERS = (
    "nomad_testkit.cluster.steps",
    "nomad_testkit.jobs",
    "nomad_testkit.operations",
    "nomad_testkit.provision",
    "nomad_testkit.suite",
    _WAITS,
)
SILENT_SECONDS = 18.0
"""A wait is shown only after so long without another line; a deployment shows its own more often."""


class _Shown(logging.Handler):
    """Passes log records on as lines of progress, until it is closed."""

    def __init__(self, progress: LiveProgress) -> None:
        super().__init__(logging.INFO)
        self._progress: LiveProgress | None = progress

    def emit(self, record: logging.LogRecord) -> None:
        if self._progress is None:
            return
        text = redact(record.getMessage())
        if record.name != _WAITS:
            self._progress(text)
        # Other threads watch hosts or send traffic; their waits do not hold up the caller.
        elif record.thread == threading.main_thread().ident and self._progress.silent_seconds >= SILENT_SECONDS:
            self._progress(text.partition("\n")[0])

    def close(self) -> None:
        self.acquire()  # another thread must not suspend capturing while pytest does
        self._progress = None
        self.release()
        super().close()


@contextmanager
def logs_shown(progress: LiveProgress) -> Iterator[None]:
    """Show the steps that are logged during the block, and a wait whenever nothing else has been shown for a while."""
    __tracebackhide__ = True
    handler = _Shown(progress)
    levels = {logger: logger.level for logger in map(logging.getLogger, _LOGGERS)}
    for logger in levels:
        logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))
        logger.addHandler(handler)
    try:
        yield
    finally:
        handler.close()
        for logger, level in levels.items():
            logger.removeHandler(handler)
            logger.setLevel(level)
