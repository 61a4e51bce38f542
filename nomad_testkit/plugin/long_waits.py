"""Tell a night about the long waits of its session. They go to a file, which pytest-xdist's workers can write too."""

import logging
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from nomad_testkit.plugin.night_request import request_of

LONG_SECONDS = 45.0
"""A wait is shown once it has lasted so long, and then as often: before the night's own reminder, which says less."""


class LongWaits(logging.Handler):
    """Appends the reminders of long waits to a file."""

    def __init__(self, file: Path) -> None:
        super().__init__(logging.INFO)
        self._file, self._shown = file, 0.0

    def emit(self, record: logging.LogRecord) -> None:
        """Write a reminder, if it is due. Other threads watch hosts or send traffic, and hold nothing up."""
        from nomad_testkit.redaction import redact

        is_long = getattr(record, "waited", 0.0) >= LONG_SECONDS and record.thread == threading.main_thread().ident
        if is_long and record.created - self._shown >= LONG_SECONDS:
            self._shown = record.created
            with suppress(OSError), self._file.open("a", errors="replace") as file:
                file.write(" ".join(redact(record.getMessage()).split()) + "\n")


def pytest_configure(config: pytest.Config) -> None:
    """Listen to the waits, if a night has asked for them."""
    if file := request_of(config).long_waits:
        from nomad_testkit import wait

        wait.logger.setLevel(min(wait.logger.getEffectiveLevel(), logging.INFO))
        wait.logger.addHandler(LongWaits(Path(file)))
