"""A pseudo-terminal with an emulated screen."""

import fcntl
import os
import pty
import struct
import subprocess
import termios
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

import pyte

ROWS = 60


class FakeTerminal:
    """A pseudo-terminal that `file` writes to; `close` returns the lines on its screen."""

    def __init__(self, columns: int = 100, rows: int = ROWS) -> None:
        self._master, self._slave = pty.openpty()
        fcntl.ioctl(self._slave, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        self.file: TextIO = os.fdopen(os.dup(self._slave), "w", encoding="utf-8")
        self.raw = b""
        self._screen = pyte.Screen(columns, rows)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        stream = pyte.ByteStream(self._screen)
        while True:
            try:
                data = os.read(self._master, 65536)
            except OSError:  # nobody holds the other end any more
                return
            if not data:
                return
            self.raw += data
            stream.feed(data)

    def run(self, command: Sequence[str], folder: Path) -> int:
        """Run a program on it, and return the exit status."""
        return subprocess.run(
            command, cwd=folder, stdin=self._slave, stdout=self._slave, stderr=self._slave, timeout=120, check=False
        ).returncode

    def close(self) -> list[str]:
        """Close it, and return the lines on its screen without trailing spaces and empty lines."""
        if not self.file.closed:
            self.file.close()
            os.close(self._slave)
            self._reader.join()
            os.close(self._master)
        return "\n".join(line.rstrip() for line in self._screen.display).rstrip().split("\n")

    @property
    def hid_its_cursor(self) -> bool:
        """Whether its cursor was ever hidden: a killed program would leave it hidden."""
        return b"\x1b[?25l" in self.raw


@contextmanager
def terminal(columns: int = 100, rows: int = ROWS) -> Iterator[FakeTerminal]:
    """Open a terminal for a `with` block."""
    made = FakeTerminal(columns, rows)
    try:
        yield made
    finally:
        made.close()
