"""Keep what a red review has seen, so that the review after `accept` only has to judge it again.

These files are a cache: without one, the review runs.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from nomad_testkit.baseline.wording import checksum
from nomad_testkit.bundled_suites import ROLLOUT
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.formats import UNREADABLE, numbered, read_facts
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.files.typed_json import from_json
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.request import write_artifact
from nomad_testkit.nightly.review.fingerprint import meanings_of
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.review.reach import ACCEPTANCES
from nomad_testkit.nightly.revisions.versions import Version
from nomad_testkit.nightly.session import launcher
from nomad_testkit.plugin.baseline_hooks import STOPPED_WATCHING
from nomad_testkit.report.model import RunReport, TestRecord
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.result import FAILED, ONCE
from nomad_testkit.results.verdict import judge

_MOST = 12


@dataclass(frozen=True)
class Session:
    """What the suites of one example have left."""

    name: str
    report: RunReport
    record: str
    junit: str
    record_of_base: str = ""


@dataclass(frozen=True)
class RedReview:
    """A review that has judged everything, and has failed."""

    amis: Mapping[str, str]
    acceptances: Sequence[str]
    """A checksum of each that was in force."""
    sessions: Sequence[Session]

    def session_of(self, example: ExampleRun) -> launcher.Tested:
        """Restore an example's files, and return its session as today's acceptances end it. Raise OSError."""
        session = next(one for one in self.sessions if one.name == example.name)
        places = example.places
        texts = {
            places.baseline: session.record,
            places.junit: session.junit,
            places.old_baseline: session.record_of_base,
        }
        for file, text in texts.items():
            if text:
                write_artifact(file, text)
        tests = tuple(_as_expected(test, example) for test in session.report.tests)
        if any(test.bad for test in tests):
            return launcher.Tested(launcher.FAILED, replace(session.report, tests=tests))
        return launcher.Tested(launcher.PASSED, replace(session.report, tests=tests, outcome="passed"))


def _as_expected(test: TestRecord, example: ExampleRun) -> TestRecord:
    """A session makes an expected failure of a test whose failures are all accepted."""
    failures = [one for one in test.results if one.outcome == FAILED]
    if not (test.bad and failures):
        return test
    receipts = [one for one in example.start.baseline.results if one.kind == ONCE]
    verdict = judge((), failures, receipts, example.acceptances, utc_today())
    return replace(test, outcome="xfailed") if verdict.passed else test


@dataclass(frozen=True)
class RedReviews:
    """Those of one project on one target."""

    folder: Path

    def before_acceptances(self, change: Change, base: Version, night: Night) -> RedReview | None:
        """Return the review of the same files against the same base, if only acceptances were added since."""
        try:
            found = from_json(RedReview, read_facts(self._file(change, base)))
        except (TestkitError, *UNREADABLE):
            return None
        has_all = {one.name for one in found.sessions} == {one.name for one in night.touched}
        return found if has_all and set(found.acceptances) < set(_acceptances_of(night)) else None

    def update(self, change: Change, base: Version, night: Night) -> None:
        """Store a red review that has judged everything, or else forget the one before it. Raise OSError."""
        file = self._file(change, base)
        if night.passed or not all(map(_has_judged_everything, night.touched)):
            file.unlink(missing_ok=True)
            return
        sessions = [
            Session(
                one.name, one.report, *map(_text_of, (one.places.baseline, one.places.junit, one.places.old_baseline))
            )
            for one in night.touched
        ]
        red = RedReview(night.first.candidate.amis, _acceptances_of(night), sessions)
        private_folder(self.folder)
        replace_private(file, json.dumps(numbered(asdict(red))))
        for old in sorted(self.folder.glob("*.json"), key=lambda one: one.stat().st_mtime_ns)[:-_MOST]:
            old.unlink()

    def _file(self, change: Change, base: Version) -> Path:
        inputs = {part: value for part, value in change.of_branch.items() if part != ACCEPTANCES}
        # A later night of the same commit replaces the base's results.
        of_base = {name: [one.record.describe(), one.failures] for name, one in base.examples.items()}
        identity = json.dumps([inputs, base.fingerprint, base.amis, of_base], sort_keys=True)
        return self.folder / f"{checksum(identity, 32)}.json"


def _has_judged_everything(example: ExampleRun) -> bool:
    """Return whether the same session with further acceptances could not have seen more."""
    report, verdict = example.judged
    if verdict.missing or report.problems or any(one.is_fatal for one in verdict.failures):
        return False
    for test in report.tests:
        # Only these two ask for acceptances while they run: they stop at any other failure, and go on after those.
        if test.bundled_module == ROLLOUT.name and test.bad:
            return False
        if any(name == STOPPED_WATCHING for name, _ in test.properties):
            return False
    return True


def _acceptances_of(night: Night) -> list[str]:
    every = [one for example in night.examples for one in example.planned[0].acceptances]
    return sorted({checksum(meaning, 16) for meaning in meanings_of(every)})


def _text_of(file: Path) -> str:
    return file.read_text(errors="replace") if file.exists() else ""
