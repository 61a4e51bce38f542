"""A readers-writer lock on the cluster of pytest-xdist's workers: tests share it, and one that changes hosts does not.

The kernel releases the locks of a dead worker. Workers cannot deadlock, because one that waits holds no turn.
"""

import secrets
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import write_private


class Turns:
    """One worker's turns with one cluster; `catch_up` is called if another worker may have changed its hosts."""

    def __init__(self, folder: Path, catch_up: Callable[[], None]) -> None:
        folder.mkdir(mode=0o700, exist_ok=True)
        self._turn = FileLock(folder / "turn.lock")
        # Held while a worker waits, so that a stream of sharing tests cannot starve the one that has to be alone.
        self._queue = FileLock(folder / "queue.lock")
        self._last_change = folder / "last-change"
        self._seen = ""
        self._catch_up = catch_up
        self._is_alone = False
        self._threads = threading.RLock()

    def take(self, *, alone: bool) -> None:
        """Wait for a turn, unless this worker has one that will do."""
        with self._threads:
            if self._turn.held and (self._is_alone or not alone):
                return
            self.release()
            with self._queue.holding("the tests of other workers that are waiting for the cluster"):
                what = "the tests of other workers to end" if alone else "another worker's test that changes hosts"
                self._turn.acquire(what, shared=not alone)
            self._is_alone = alone
            has_changed = self._read_last_change() != self._seen
            if alone:  # beforehand, since this worker may die
                write_private(self._last_change, secrets.token_hex(8))
            if has_changed:
                self._catch_up()
            self._seen = self._read_last_change()

    def release(self) -> None:
        """End this worker's turn, if it has one."""
        with self._threads:
            self._turn.release()

    def _read_last_change(self) -> str:
        with suppress(FileNotFoundError):
            return self._last_change.read_text()
        return ""
