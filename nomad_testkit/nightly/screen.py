"""What a night shows while it runs: a line for each step and each failure. All else goes to its log."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.events import Progress
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.redaction import redact
from nomad_testkit.report.causes import shortened
from nomad_testkit.report.model import TestRecord
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import Accepted, utc_today
from nomad_testkit.results.result import Result
from nomad_testkit.results.verdict import judge

_SUITES = {
    "test_ami": ("ami", "inspecting an instance of the AMI"),
    "test_rollout": ("rollout", "upgrading a cluster of the earlier version"),
    "test_compare": ("compare", "recording how the new cluster behaves"),
    "test_audit": ("audit", "auditing its hosts and agents"),
    "test_cluster": ("cluster", "checking its quorum, and running jobs"),
    "test_basics": ("basics", "using each basic function, and restarting the agents"),
    "test_reboot": ("reboot", "rebooting its hosts"),
    "test_boot": ("boot", "booting the AMI's own kernel"),
    "": ("tests", "running your own tests"),
}
"""The line for each bundled module that begins a suite."""
_MOST_OF_A_TEST = 5


class Screen:
    """The terminal and the log of one night."""

    def __init__(self, terminal: Progress, *, verbose: bool) -> None:
        self._terminal, self._verbose = terminal, verbose
        self._began = time.monotonic()
        self._log: Path | None = None

    def begin_log(self, file: Path) -> None:
        """Write all further lines to a file too. If that fails, the terminal gets all."""
        try:
            private_folder(file.parent)
            replace_private(file, "")
            self._log = file
        except OSError as error:
            self._lose_log(file, error)

    def say(self, line: str) -> None:
        """Show a line."""
        self._terminal(line)
        self._write(line)

    def step(self, name: str, what: str) -> None:
        """Show that a step begins, with the time since the night's start."""
        self.say(f"{time.monotonic() - self._began:4.0f} s  {name:9} {printable(what)}")

    def detail(self, line: str) -> None:
        """Log a line of progress, and show it if it is a warning."""
        if line.startswith("warning"):
            self.say(line)
        else:
            self.output(line)

    def output(self, text: str) -> None:
        """Log what another process has printed."""
        if self._verbose:
            self._terminal(text)
        self._write(text)

    def _write(self, text: str) -> None:
        if self._log is None:
            return
        try:
            with self._log.open("a", encoding="utf-8", errors="replace") as log:
                log.write(f"{redact(text)}\n")
        except OSError as error:
            self._lose_log(self._log, error)

    def _lose_log(self, file: Path, error: OSError) -> None:
        self._log, self._verbose = None, True
        self._terminal(f"warning: {file} cannot be written: {error.strerror}")


@dataclass
class LiveTests:
    """Shows each suite of a session as it begins, and each failure as soon as it is known."""

    screen: Screen
    acceptances: Sequence[Accepted]
    _shown: set[str] = field(default_factory=set)

    def __call__(self, test: TestRecord) -> None:
        """Take a test after each of its phases."""
        if test.outcome == "passed" and test.bundled_module in _SUITES.keys() - self._shown:
            self._shown.add(test.bundled_module)
            self.screen.step(*_SUITES[test.bundled_module])
        if test.reporter in ("", test.nodeid):  # the others only lack its cluster
            self.failures(results_of([test]))

    def failures(self, results: Sequence[Result]) -> None:
        """Show those among some results that are neither accepted nor shown yet."""
        failed = judge((), results, (), self.acceptances, utc_today()).failures
        causes = list(dict.fromkeys(one.cause for one in failed if one.id not in self._shown))
        self._shown.update(one.id for one in failed)
        if len(causes) > _MOST_OF_A_TEST:
            causes[_MOST_OF_A_TEST:] = [f"and {len(causes) - _MOST_OF_A_TEST} more in the same test"]
        for cause in causes:
            self.screen.step("FAILED", shortened(cause))
