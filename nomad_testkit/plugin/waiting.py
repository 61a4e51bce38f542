"""Show what `require` waits for, in a line below pytest's own that vanishes at the end of the wait."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TextIO

import pytest

from nomad_testkit.events import Event, WaitEvent, listen
from nomad_testkit.plugin.session import open_terminal

_BELOW = "\x1bD\x1b[A\x1b7\n\x1b[2K"
"""Make room for a line below the cursor, save the cursor's place, and clear that line."""
_BACK = "\x1b8"


class LiveLine:
    """A line below the cursor of the terminal that `open` returns; without a terminal nothing is shown."""

    def __init__(self, open: Callable[[], TextIO | None]) -> None:
        self._open = open
        self._file: TextIO | None = None
        self._shown = ""

    def __call__(self, event: Event | WaitEvent) -> None:
        """Show what is awaited, or clear the line at the end of the wait."""
        if not isinstance(event, WaitEvent) or not (event.seen or self._shown):
            return
        self._file = self._file or self._open()
        if self._file is None:
            return
        text = f"waiting up to {event.seconds:.0f} s for {' '.join(event.seen.split())}" if event.seen else ""
        if text != self._shown:
            with suppress(OSError):
                columns = os.get_terminal_size(self._file.fileno()).columns or 80
                self._file.write(f"{_BELOW}{text[: columns - 1]}{_BACK}")
                self._file.flush()
        self._shown = text

    def close(self) -> None:
        """Close the terminal."""
        if self._file is not None:
            self._file.close()


@contextmanager
def waits_shown(config: pytest.Config) -> Iterator[None]:
    """Show what is awaited while the block runs, unless pytest is quiet."""
    if config.get_verbosity() < 0:
        yield
        return
    line = LiveLine(lambda: open_terminal(config))
    stop = listen(line)
    try:
        yield
    finally:
        stop()
        line.close()
