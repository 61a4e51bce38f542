"""Run the session of pytest that a trial is, apart from the night's own files and within a time limit."""

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.files.orphans import removed_if_orphaned
from nomad_testkit.nightly.session.launcher import run_session
from nomad_testkit.plugin.night_request import SessionRequest, TrialRequest
from nomad_testkit.redaction import redact
from nomad_testkit.report.model import RunReport
from nomad_testkit.targets.embedded import imported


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
    is_embedded: bool
    """If so, AMIs can be mixed, and a killed session leaves no host behind."""
    progress: Progress
    request: SessionRequest = field(default_factory=SessionRequest)
    """What the night has asked of its own session."""

    @contextmanager
    def trial_folder(self) -> Iterator[Path]:
        """Create the directory of one trial."""
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        try:
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    def run(self, options: Sequence[str], seconds: float | None, trial: TrialRequest) -> Ended:
        """Run the bundled suites, or one test of them. After Ctrl-C, wait for the clean-up and raise it."""
        with self.trial_folder() as folder, (folder / "log").open("wb") as log:
            own = [
                f"--nomad-artifacts={folder / 'artifacts'}",
                f"--nomad-report={folder / 'report.html'}",
                f"--override-ini=cache_dir={folder / 'cache'}",
                "--color=no",
            ]
            # The output would also annotate the night's job in GitHub Actions.
            tested = run_session(
                [*options, *own],
                replace(self.request, trial=trial),
                log=log,
                seconds=seconds,
                may_kill=self.is_embedded,
            )
            if tested.interrupted:
                raise KeyboardInterrupt
            if tested.timed_out:
                return Ended(None, f"it did not end in {seconds:.0f} s")
            if (report := tested.report) is None:
                return _without_verdict((folder / "log").read_text(errors="replace"))
        if report.outcome == "interrupted" or report.problems:
            return _without_verdict("\n".join(report.problems) or "it was interrupted")
        return Ended(report)


def _without_verdict(output: str) -> Ended:
    last_line = output.strip().rpartition("\n")[2].strip()
    return Ended(None, redact(f"pytest came to no verdict: {last_line}"))


@contextmanager
def workspace(target: str, progress: Progress, request: SessionRequest | None = None) -> Iterator[Workspace]:
    """Create a workspace that is removed however this process ends. Raise TestkitError."""
    try:
        with imported.new_folder() as folder, removed_if_orphaned(folder):
            yield Workspace(folder.resolve(), target == "embedded", progress, request or SessionRequest())
    except OSError as error:
        raise TestkitError(str(error)) from error
