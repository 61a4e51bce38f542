"""What a night shows while it runs: a line for each step and each failure. All else goes to its log."""

import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.bundled_suites import ROLLOUT, module_named
from nomad_testkit.events import Progress
from nomad_testkit.nightly.output.cause_first import cause_first
from nomad_testkit.nightly.request import write_artifact
from nomad_testkit.redaction import redact
from nomad_testkit.report.causes import shortened
from nomad_testkit.report.clauses import clause_lines
from nomad_testkit.report.closing import of_example
from nomad_testkit.report.github import inert
from nomad_testkit.report.model import TestRecord
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import Accepted, utc_today
from nomad_testkit.results.reasons import Reason, reason_of
from nomad_testkit.results.result import ERROR, FAILED, Result
from nomad_testkit.results.verdict import judge

_MOST_AT_ONCE = 8
_INDENT = " " * 20
"""That of a further clause, below the text after the time and the step."""
QUIET_SECONDS = 55.0
"""The longest silence; less than a minute, since a busy machine wakes a thread late."""


class Screen:
    """The terminal and the log of one night."""

    def __init__(self, terminal: Progress, *, verbose: bool) -> None:
        self._terminal, self._verbose = terminal, verbose
        self._began = time.monotonic()
        self._logs: list[Path] = []
        self._before_log: list[str] = []
        self._failed: set[tuple[str, str, Reason]] = set()
        self._shown_at = self._began
        self._reminder = "still running"
        self._is_lent = False

    @contextmanager
    def kept_alive(self) -> Iterator[None]:
        """Show a line whenever the terminal has been silent for long, whatever the night is doing."""
        is_over = threading.Event()

        def remind() -> None:
            while not is_over.wait(self._shown_at + QUIET_SECONDS - time.monotonic()):
                if time.monotonic() - self._shown_at < QUIET_SECONDS:
                    continue
                self._shown_at = time.monotonic()
                if not self._is_lent:
                    with suppress(OSError):  # the terminal is closed
                        self._timed("waiting", self._reminder)

        thread = threading.Thread(target=remind, name="reminders", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Leave the terminal to a session, which may be at a prompt."""
        self._is_lent = True
        try:
            yield
        finally:
            self._is_lent = False

    def begin_log(self, *files: Path) -> None:
        """Write all lines to these files too. If that fails, the terminal gets all."""
        for file in files:
            try:
                write_artifact(file, "".join(f"{redact(text)}\n" for text in self._before_log))
                self._logs.append(file.absolute())  # a build changes the working directory
            except OSError as error:
                self._lose_log(file, error)

    def say(self, line: str) -> None:
        """Show a line."""
        self._show(line)
        self._write(line)

    def step(self, name: str, what: str) -> None:
        """Show that a step begins, with the time since the night's start."""
        self._reminder = f"still running; the latest step: {what}"
        self._timed(name, what)

    def _timed(self, name: str, what: str) -> None:
        first, *others = clause_lines(printable(what), _INDENT)
        self.say("\n".join([f"{time.monotonic() - self._began:4.0f} s  {name:9} {first}", *others]))

    def waiting(self, line: str) -> None:
        """Show what a session has been waiting for."""
        self._timed("waiting", line.removeprefix("waiting "))

    def failures(self, example: str, failures: Sequence[Result]) -> None:
        """Show those of an example's failures that were not shown yet."""
        new = [one for one in failures if (example, one.id, reason_of(one)) not in self._failed]
        self._failed.update((example, one.id, reason_of(one)) for one in new)
        causes = list(dict.fromkeys(map(_sentence, new)))
        if len(causes) > _MOST_AT_ONCE:
            causes[_MOST_AT_ONCE:] = [f"{len(causes) - _MOST_AT_ONCE} more, which the verdict has"]
        for cause in causes:
            self._timed("FAILED", of_example(example, cause))

    def detail(self, line: str) -> None:
        """Log a line of progress, and show it if it is a warning."""
        if line.startswith("warning"):
            self.say(line)
        else:
            self.output(line)

    def output(self, text: str) -> None:
        """Log what another process has printed."""
        if self._verbose:
            self._show(text)
        self._write(text)

    def _show(self, text: str) -> None:
        self._shown_at = time.monotonic()
        self._terminal(inert(text))

    def _write(self, text: str) -> None:
        if not self._logs:
            self._before_log.append(text)
        for file in tuple(self._logs):
            try:
                with file.open("a", errors="replace") as log:
                    log.write(f"{redact(text)}\n")
            except OSError as error:
                self._logs.remove(file)
                self._lose_log(file, error)

    def _lose_log(self, file: Path, error: OSError) -> None:
        self._verbose = True
        self._terminal(f"warning: {file} cannot be written: {error.strerror}")


def _sentence(failure: Result) -> str:
    # The message of an error that is not ours is quoted output.
    return shortened(failure.cause) if failure.kind == ERROR else cause_first(failure.cause, [failure])


@dataclass
class LiveTests:
    """Shows each suite of a session as it begins, and each failure as soon as it is known."""

    screen: Screen
    acceptances: Sequence[Accepted]
    example: str = ""
    awaits_plan: bool = False
    """Whether other failures wait for those of the upgrade's plan, which another worker makes at the same time."""
    _begun: set[str] = field(default_factory=set)
    _waiting: list[Result] = field(default_factory=list)

    def __call__(self, test: TestRecord) -> None:
        """Take a test after each of its phases."""
        module = module_named(test.bundled_module)
        if test.outcome == "passed" and module.activity and module.name not in self._begun:
            self._begun.add(module.name)
            self.screen.step(module.name.removeprefix("test_") or "tests", module.activity)
        if test.reporter not in ("", test.nodeid):  # it only lacks another test's cluster
            return
        failed = [one for one in results_of([test]) if one.outcome == FAILED]
        failures = judge((), failed, (), self.acceptances, utc_today()).causes if failed else ()
        if test.bundled_module == ROLLOUT.name and (test.finished or failures):
            self.awaits_plan = False
        if self.awaits_plan:
            self._waiting += failures
        else:
            self.screen.failures(self.example, [*failures, *self._waiting])
