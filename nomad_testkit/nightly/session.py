"""The one launcher of pytest, for the suites of a night and for the trials of its search."""

from __future__ import annotations

import pickle
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import IO

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.orphans import terminated_if_orphaned
from nomad_testkit.interrupts import deferred, interruptible_children
from nomad_testkit.nightly.project import SUITE
from nomad_testkit.report.model import RunReport

PASSED, FAILED = 0, 1
"""The statuses of pytest that are a verdict."""
_STDERR = 2
_TEARDOWN_SECONDS = 60.0


@dataclass(frozen=True)
class Tested:
    """How a session of pytest has ended."""

    status: int
    report: RunReport | None
    """None if it ended before it could write one."""
    interrupted: bool = False
    timed_out: bool = False

    def require_verdict(self) -> RunReport:
        """Return the report. Raise KeyboardInterrupt or TestkitError if the session came to no verdict."""
        if self.interrupted:
            raise KeyboardInterrupt
        if self.status not in (PASSED, FAILED) or self.report is None:
            raise TestkitError(f"pytest exited with status {self.status}, expected passed or failed tests; see above")
        return self.report


def run_session(
    options: Sequence[str],
    *,
    quiet: bool = False,
    log: IO[bytes] | None = None,
    seconds: float | None = None,
    may_kill: bool = False,
    inherited: Sequence[int] = (),
) -> Tested:
    """Run pytest on the bundled suites. After Ctrl-C or so many `seconds`, interrupt it and wait for its clean-up.

    `quiet` spares standard output, and a `log` gets all output. `may_kill` is for a session whose hosts exit with it.
    `inherited` are further file descriptors for it.
    """
    # The file has no name, so nothing is left after SIGKILL, and only the session can write it.
    with tempfile.TemporaryFile() as result:
        command = [sys.executable, "-m", "pytest", "--pyargs", SUITE, f"--nomad-night={result.fileno()}", *options]
        interrupted = timed_out = False
        with (
            interruptible_children(),
            subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL if log else None,
                stdout=log or (_STDERR if quiet else None),
                stderr=log,
                start_new_session=True,  # so that Ctrl-C reaches it once, from here
                pass_fds=[result.fileno(), *inherited],
            ) as process,
            terminated_if_orphaned(process.pid),
        ):
            try:
                process.wait(seconds)
            except KeyboardInterrupt:
                interrupted = True
            except subprocess.TimeoutExpired:
                timed_out = True
            if interrupted or timed_out:
                _stop(process, may_kill=may_kill)
        result.seek(0)
        try:
            report = pickle.load(result)  # noqa: S301 - the session runs this same code
        except (EOFError, pickle.UnpicklingError):
            report = None
    return Tested(process.returncode, report, interrupted, timed_out)


def _stop(process: subprocess.Popen[bytes], *, may_kill: bool) -> None:
    with deferred(partial(print, file=sys.stderr)):
        process.send_signal(signal.SIGINT)
        try:
            process.wait(_TEARDOWN_SECONDS if may_kill else None)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
