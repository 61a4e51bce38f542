"""Run a further process of a night, follow what it writes, and let it clean up however the night ends."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import IO

from nomad_testkit.files.orphans import lifelines, terminated_if_orphaned
from nomad_testkit.interrupts import deferred, interruptible_children
from nomad_testkit.targets.aws.account import session_for_child

Reader = Callable[[bytes], int]
"""Takes what a process has written, and returns how many of those bytes it has used."""

_STDERR = 2
_TEARDOWN_SECONDS = 60.0
_POLL_SECONDS = 0.2


@dataclass(frozen=True)
class Exit:
    """How a process has ended."""

    status: int
    interrupted: bool
    timed_out: bool


class Followed:
    """A file that a process writes. A pipe would end it, in the middle of its teardown, if the night is killed."""

    def __init__(self, file: IO[bytes], reader: Reader) -> None:
        self.file, self._reader, self._offset = file, reader, 0

    def read_on(self) -> None:
        """Give the reader what it has not used yet."""
        number = self.file.fileno()
        self._offset += self._reader(os.pread(number, os.fstat(number).st_size - self._offset, self._offset))


def whole_lines(show: Callable[[str], None]) -> Reader:
    """Return a reader that shows the whole lines that are new, as one text."""

    def read(new: bytes) -> int:
        lines, end, _ = new.rpartition(b"\n")
        if end:
            show(lines.decode(errors="replace"))
        return len(lines + end)

    return read


@contextmanager
def followed(reader: Reader) -> Iterator[Followed]:
    """Yield a file without a name, so that nothing is left after SIGKILL."""
    with tempfile.TemporaryFile("a+b") as file:
        yield Followed(file, reader)


def run_child(
    command: Sequence[str],
    *,
    quiet: bool = False,
    log: IO[bytes] | None = None,
    follow: Sequence[Followed] = (),
    seconds: float | None = None,
    may_kill: bool = False,
    inherited: Sequence[int] = (),
) -> Exit:
    """Run a command. After Ctrl-C or so many `seconds`, interrupt it and wait for its clean-up.

    `quiet` spares standard output, and a `log` gets all output. `may_kill` is for a process whose hosts exit with it.
    `inherited` are further file descriptors for it.
    """
    interrupted = timed_out = False
    with (
        interruptible_children(),
        subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL if log else None,
            stdout=log or (_STDERR if quiet else None),
            stderr=log,
            env={**os.environ, **session_for_child()},
            start_new_session=True,  # so that Ctrl-C reaches it once, from here
            pass_fds=[*inherited, *lifelines(), *(one.file.fileno() for one in follow)],
        ) as process,
        terminated_if_orphaned(process.pid),
    ):
        try:
            timed_out = not _has_exited(process, follow, seconds)
        except KeyboardInterrupt:
            interrupted = True
        finally:
            if process.poll() is None:
                _stop(process, follow, may_kill=may_kill)
    return Exit(process.returncode, interrupted, timed_out)


def _has_exited(process: subprocess.Popen[bytes], follow: Sequence[Followed], seconds: float | None) -> bool:
    began = time.monotonic()
    while process.returncode is None:
        if seconds is not None and time.monotonic() - began > seconds:
            return False
        with suppress(subprocess.TimeoutExpired):
            process.wait(_POLL_SECONDS)
        for file in follow:
            file.read_on()
    return True


def _stop(process: subprocess.Popen[bytes], follow: Sequence[Followed], *, may_kill: bool) -> None:
    with deferred(partial(print, file=sys.stderr)):
        process.send_signal(signal.SIGINT)
        if not _has_exited(process, follow, _TEARDOWN_SECONDS if may_kill else None):
            process.kill()
            process.wait()
