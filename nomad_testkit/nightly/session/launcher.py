"""The one launcher of pytest, for the suites of a night and for the trials of its search."""

from __future__ import annotations

import pickle
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import IO

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.nightly.project import SUITE
from nomad_testkit.nightly.request import LOG
from nomad_testkit.nightly.session.child import followed, run_child
from nomad_testkit.report.causes import of_problems
from nomad_testkit.report.model import RunReport, TestRecord

PASSED, FAILED = 0, 1
"""The statuses of pytest that are a verdict."""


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
            problems = [one.cause for one in of_problems(self.report)] if self.report else []
            why = problems[0] if problems else f"see {LOG}"
            raise TestkitError(f"pytest exited with status {self.status}, expected passed or failed tests; {why}")
        return self.report


@dataclass(frozen=True)
class Watch:
    """Who follows a session."""

    output: Progress | None = None
    """Gets pytest's output, which otherwise has the terminal."""
    test: Callable[[TestRecord], None] = lambda test: None
    """Gets a test after each of its phases."""


def run_session(
    options: Sequence[str],
    *,
    quiet: bool = False,
    log: IO[bytes] | None = None,
    seconds: float | None = None,
    may_kill: bool = False,
    inherited: Sequence[int] = (),
    watch: Watch | None = None,
) -> Tested:
    """Run pytest on the bundled suites; the other arguments are those of `run_child`."""
    watch = watch or Watch()
    # The files have no names, so only the session can write them.
    with (
        tempfile.TemporaryFile() as result,
        followed(watch.output or print) as output,
        followed(partial(_read_tests, watch)) as tests,
    ):
        own = [f"--nomad-night={result.fileno()}", f"--nomad-live={tests.file.fileno()}"]
        ended = run_child(
            [sys.executable, "-m", "pytest", "--pyargs", SUITE, *own, *options],
            quiet=quiet,
            log=output.file if watch.output else log,
            follow=[output, tests],
            seconds=seconds,
            may_kill=may_kill,
            inherited=[result.fileno(), *inherited],
        )
        result.seek(0)
        try:
            report = pickle.load(result)  # noqa: S301 - the session runs this same code
        except (EOFError, pickle.UnpicklingError):
            report = None
    return Tested(ended.status, report, ended.interrupted, ended.timed_out)


def _read_tests(watch: Watch, lines: str) -> None:
    for line in lines.splitlines():
        watch.test(pickle.loads(bytes.fromhex(line)))  # noqa: S301 - as above
