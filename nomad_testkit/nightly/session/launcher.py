"""The one launcher of pytest, for the suites of a night and for the trials of its search."""

import io
import os
import pickle
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import IO

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.files.orphans import removed_if_orphaned
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.nightly.project import SUITE
from nomad_testkit.nightly.request import LOG
from nomad_testkit.nightly.session.child import Followed, followed, run_child, whole_lines
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.provision.terraform.shared_providers import shared_note
from nomad_testkit.report.causes import of_problems
from nomad_testkit.report.model import RunReport, TestRecord

PASSED, FAILED = 0, 1
"""The statuses of pytest that are a verdict."""
_TEMPORARY = "PYTEST_DEBUG_TEMPROOT"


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
    wait: Progress = lambda line: None
    """Gets a line for a long wait, while it lasts."""


def run_session(
    options: Sequence[str],
    request: SessionRequest | None = None,
    *,
    quiet: bool = False,
    log: IO[bytes] | None = None,
    seconds: float | None = None,
    may_kill: bool = False,
    watch: Watch | None = None,
) -> Tested:
    """Run pytest on the bundled suites; the other arguments are those of `run_child`."""
    watch = watch or Watch()
    replies = _Replies(watch)
    with (
        scratch_folder() as scratch,
        removed_if_orphaned(scratch),
        followed(whole_lines(watch.output or print)) as output,
        followed(replies.read) as channel,  # it has no name, so only the session can write it
        (scratch / "waits").open("w+b") as waits,
    ):
        request = replace(
            request or SessionRequest(), reply_to=channel.file.fileno(), is_live=True, long_waits=waits.name
        )
        if note := shared_note():
            request = replace(request, providers=str(note))
        # pytest would keep the temporary directories of its last sessions. Unlike --basetemp, this overrides nobody.
        pytest = ["env", f"{_TEMPORARY}={os.environ.get(_TEMPORARY) or scratch}", sys.executable, "-m", "pytest"]
        ended = run_child(
            [*pytest, "--pyargs", SUITE, request.option(scratch / "request.json"), *options],
            quiet=quiet,
            log=output.file if watch.output else log,
            follow=[output, channel, Followed(waits, whole_lines(watch.wait))],
            seconds=seconds,
            may_kill=may_kill,
        )
        channel.read_on()
    return Tested(ended.status, replies.report, ended.interrupted, ended.timed_out)


@dataclass
class _Replies:
    watch: Watch
    report: RunReport | None = None

    def read(self, new: bytes) -> int:
        stream, used = io.BytesIO(new), 0
        with suppress(EOFError, pickle.UnpicklingError):  # the rest is not written yet
            while True:
                reply = pickle.load(stream)  # noqa: S301 - the session runs this same code
                used = stream.tell()
                if isinstance(reply, RunReport):
                    self.report = reply
                else:
                    self.watch.test(reply)
        return used
