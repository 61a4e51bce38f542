"""Run the session of pytest that a trial is, apart from the night's own files and within a time limit."""

from __future__ import annotations

import json
import pickle
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.files.orphans import removed_if_orphaned, terminated_if_orphaned
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.project import SUITE
from nomad_testkit.redaction import redact
from nomad_testkit.report.model import RunReport
from nomad_testkit.targets.embedded import imported

_TEARDOWN_SECONDS = 60.0
"""After this, a session on the embedded target is killed; its hosts end with it."""


@dataclass(frozen=True)
class Mix:
    """A layer above a stored AMI, which one session uses as an AMI."""

    ami_id: str
    layer: Path
    below: str


@dataclass(frozen=True)
class Ended:
    """How a session has ended."""

    report: RunReport | None
    """None if it came to no verdict."""
    why: str = ""
    """Why it has no report."""


@dataclass(frozen=True)
class Workspace:
    """A directory for the mixes and the files of trials, beside the stored AMIs."""

    folder: Path
    lifeline: int
    """While a process has this descriptor, the directory stays."""
    is_embedded: bool
    """If so, AMIs can be mixed, and a killed session leaves no host behind."""
    progress: Progress

    @contextmanager
    def trial_folder(self) -> Iterator[Path]:
        """Create the directory of one trial."""
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        try:
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    def run(
        self,
        options: Sequence[str],
        seconds: float | None,
        *,
        test: str = "",
        setup_only: bool = False,
        longest_wait: float | None = None,
        mixes: Sequence[Mix] = (),
    ) -> Ended:
        """Run the bundled suites, or one test of them. After Ctrl-C, wait for the clean-up and raise it."""
        with self.trial_folder() as folder, (folder / "result").open("w+b") as result:
            described = [[mix.ami_id, str(mix.layer), mix.below] for mix in mixes]
            trial = {"test": test, "setup_only": setup_only, "longest_wait": longest_wait, "mixes": described}
            (folder / "trial").write_text(json.dumps(trial))
            command = [
                *(sys.executable, "-m", "pytest", "--pyargs", SUITE, *options),
                f"--nomad-night={result.fileno()}",
                f"--nomad-trial={folder / 'trial'}",
                f"--nomad-artifacts={folder / 'artifacts'}",
                f"--nomad-report={folder / 'report.html'}",
                f"--override-ini=cache_dir={folder / 'cache'}",
                "--color=no",
            ]
            # The output would also annotate the night's job in GitHub Actions.
            log = folder / "log"
            if not self._complete(command, log, result.fileno(), seconds):
                return Ended(None, f"it did not end in {seconds:.0f} s")
            result.seek(0)
            try:
                report: RunReport = pickle.load(result)  # noqa: S301 - the session runs this same code
            except (EOFError, pickle.UnpicklingError):
                return _without_verdict(log.read_text(errors="replace"))
        if report.outcome == "interrupted" or report.problems:
            return _without_verdict("\n".join(report.problems) or "it was interrupted")
        return Ended(report)

    def _complete(self, command: list[str], log: Path, result: int, seconds: float | None) -> bool:
        """Return whether the session has ended in time."""
        with (
            log.open("wb") as output,
            # In its own session, so that Ctrl-C reaches it once, from here.
            subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
                pass_fds=[result, self.lifeline],
            ) as process,
            terminated_if_orphaned(process.pid),
        ):
            try:
                process.wait(seconds)
            except subprocess.TimeoutExpired:
                return False
            finally:
                self._stop(process)
        return True

    def _stop(self, process: subprocess.Popen[bytes]) -> None:
        if process.poll() is not None:
            return
        with deferred(self.progress):
            process.send_signal(signal.SIGINT)
            try:
                process.wait(_TEARDOWN_SECONDS if self.is_embedded else None)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def _without_verdict(output: str) -> Ended:
    last_line = output.strip().rpartition("\n")[2].strip()
    return Ended(None, redact(f"pytest came to no verdict: {last_line}"))


@contextmanager
def workspace(target: str, progress: Progress) -> Iterator[Workspace]:
    """Create a workspace that is removed however this process ends. Raise TestkitError."""
    try:
        with imported.new_folder() as folder, removed_if_orphaned(folder) as lifeline:
            yield Workspace(folder.resolve(), lifeline, target == "embedded", progress)
    except OSError as error:
        raise TestkitError(str(error)) from error
