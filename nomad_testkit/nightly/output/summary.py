"""The one value that all formats are written from: a night's verdicts and its failed steps."""

import os
import re
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.downloads.source_images.mapping import source_lines
from nomad_testkit.errors import PackerError, TestkitError, full_message, headline
from nomad_testkit.events import JobEvent
from nomad_testkit.files.formats import this_release
from nomad_testkit.nightly.night import ExampleRun, Night, Step
from nomad_testkit.nightly.request import Places
from nomad_testkit.nightly.revisions.build import has_stand_in
from nomad_testkit.redaction import redact
from nomad_testkit.report.causes import causes, failed_results
from nomad_testkit.report.model import ExampleRow, RunOutcome, RunReport
from nomad_testkit.report.origin import origin
from nomad_testkit.results.acceptances import accept_command
from nomad_testkit.results.result import FAILED, JOB, PASSED, STEP, Result
from nomad_testkit.results.verdict import Verdict
from nomad_testkit.runs.substituted import stored_substitutions
from nomad_testkit.scenarios.jobs.outcome import FAILS
from nomad_testkit.substitutions import stand_in_warnings
from nomad_testkit.targets.embedded.source_images import cited

_OF_ONE_SIDE = re.compile(
    r"""(?x) \bami-\w+(?=,?\ stands\ in)  # not the AMI that was asked for
    | \b(?!ami)[a-z]+-[0-9a-f]{8,17}\b | \bnt-\d{8}-\w+
    | (?<=\.tf):\d+ | (?<=the\ size)\ \d+
    | (?<=configuration\ )\S*/"""
)
"""The ids, line numbers, sizes and directories in a substitution."""


@dataclass(frozen=True)
class StepFailure:
    """A failure that no failed test has; times are in seconds, `began` since the epoch."""

    name: str
    headline: str
    message: str
    began: float
    seconds: float = 0.0
    details: str = ""
    artifacts: str = ""

    @property
    def nodeid(self) -> str:
        """Its id in the formats that know only tests."""
        return f"nightly::{self.name}"


@dataclass(frozen=True)
class ExampleSummary:
    """How one example has ended."""

    name: str
    """Empty for the first one of a summary."""
    run: ExampleRun
    report: RunReport
    """The report of its suites, with the failures of its verdict and its steps."""
    steps: Sequence[StepFailure]
    stand_ins: Sequence[str]
    """A warning for each image that is not the team's own, if it may have caused a failure."""
    warnings: Sequence[str] = ()


@dataclass(frozen=True)
class Summary:
    """How a night has ended."""

    night: Night
    first: ExampleSummary
    """It has the failed steps of all examples."""
    rows: Sequence[ExampleSummary]
    """The further examples that have a verdict."""
    table: Sequence[ExampleRow]
    """A row for each example; empty if there is only one."""

    @property
    def examples(self) -> list[ExampleSummary]:
        """The first example and the rows."""
        return [self.first, *self.rows]


def summarize(night: Night) -> Summary:
    """Return the summary of a night, however far it got."""
    warnings = [f"warning: {text}" for text in (*night.warnings, *_unused_sources(night))]
    first = replace(_of_first(night), warnings=warnings)
    rows = [replace(_of_first(Night(row)), name=row.name) for row in night.rows if row.verdict]
    return Summary(night, first, rows, _table(night))


def _of_first(night: Night) -> ExampleSummary:
    run, began = night.first, night.first.steps[0].began
    report, steps = _session_report(run), list[StepFailure]()
    if run.verdict:
        report, steps = _with_verdict(report, run.verdict)
    failures = list(failed_results(report))
    for step in night.failed_steps:
        one = _of_step(step, run.places)
        steps.append(one)
        failures.append(
            Result(STEP, one.name, FAILED, one.headline, details=one.details, tests=(one.nodeid,), is_fatal=True)
        )
    outcome: RunOutcome = "passed" if night.passed else "failed"
    if night.is_interrupted:
        outcome = "interrupted"
    report = replace(report, failures=tuple(failures), outcome=outcome, began=began, seconds=time.time() - began)
    return ExampleSummary("", run, report, steps, _stand_ins(night, report))


def _session_report(run: ExampleRun) -> RunReport:
    if run.tested and run.tested.report:
        report = run.tested.report
        jobs = tuple(_as_judged(row, run.start.baseline.results) for row in report.jobs)
        return replace(report, jobs=jobs, substitutions=_each_once(report.substitutions, run.start.amis.values()))
    return RunReport(
        "failed",
        0.0,
        0.0,
        settings=tuple(run.project.settings.in_force()) if run.project else (),
        software={"nomad_testkit": this_release()},
        origin=origin(os.environ, Path.cwd()),
        substitutions=tuple(stored_substitutions(run.places.folder)),
    )


def _as_judged(row: JobEvent, earlier: Sequence[Result]) -> JobEvent:
    """A session excuses a crash that its made-up values may have caused, but the job has worked with them before."""
    has_worked = any((one.kind, one.subject, one.outcome) == (JOB, row.job, PASSED) for one in earlier)
    return replace(row, after=FAILS, failed=True) if has_worked and row.has_crashed and not row.change else row


def _with_verdict(report: RunReport, verdict: Verdict) -> tuple[RunReport, list[StepFailure]]:
    """Add a verdict's failures to a report. The step `verdict` fails for those that no failed test has."""
    if verdict.passed:
        tests = tuple(replace(test, outcome="xfailed") if test.bad else test for test in report.tests)
        return replace(report, failures=(), tests=tests), []
    failed = {test.nodeid for test in report.tests if test.bad}
    own = [one for one in verdict.causes if failed.isdisjoint(one.tests)]
    if not own:
        return replace(report, failures=tuple(verdict.causes)), []
    message = "\n".join(line for one in own for line in (one.cause, accept_command([one])) if line)
    step = StepFailure("verdict", own[0].cause, message, report.began + report.seconds)
    failures = tuple(replace(one, tests=(step.nodeid,)) if one in own else one for one in verdict.causes)
    return replace(report, failures=failures), [step]


def _of_step(step: Step, places: Places) -> StepFailure:
    error = step.error
    assert error is not None
    if isinstance(error, KeyboardInterrupt):
        cause = message = f"the night was interrupted in its step {step.name}"
    elif isinstance(error, TestkitError):
        cause, message = headline(error), full_message(error)
    else:
        cause = message = f"nomad_testkit failed with {type(error).__name__}: {full_message(error)}"
    details = redact(message) if message != cause else ""
    artifacts = str(places.packer_log.parent.absolute()) if isinstance(error, PackerError) and error.log else ""
    return StepFailure(step.name, redact(cause), redact(message), step.began, step.seconds, details, artifacts)


def _stand_ins(night: Night, report: RunReport) -> list[str]:
    if night.is_interrupted or _has_passed_on_it(night):
        return []
    found = night.first.investigation
    explained = {id for one in found.proven for id in one.failures} if found else set()
    suspects = [one for one in failed_results(report) if one.id not in explained and _may_be_of_image(one)]
    has_failed_build = any(isinstance(step.error, PackerError) for step in night.failed_steps)
    return stand_in_warnings(report.substitutions) if suspects or has_failed_build else []


def _has_passed_on_it(night: Night) -> bool:
    """Return whether the earlier version had the same stand-in; the real image may be missing only tonight."""
    run = night.first
    if night.trusts_stand_in:
        return True
    has_passed = any(one.outcome == PASSED for one in run.start.baseline.results)
    return has_passed and (not run.candidate.is_on_stand_in or has_stand_in(run.start.amis.values()))


def _may_be_of_image(failure: Result) -> bool:
    """A loss is a difference from a night on the same stand-in, and no plan looks into an image."""
    return not (failure.is_loss or failure.is_of_plan or failure.kind == STEP)


def _each_once(substitutions: Sequence[str], old_amis: Collection[str]) -> tuple[str, ...]:
    """The fresh cluster and the upgraded one report the same substitution, each in its own terms."""
    lines: dict[str, str] = {}
    for line in substitutions:
        lasting = _OF_ONE_SIDE.sub("", line)
        if lasting not in lines or any(ami in lines[lasting] for ami in old_amis):
            lines[lasting] = line
    return tuple(lines.values())


def _unused_sources(night: Night) -> list[str]:
    """Report the lines of nomad_sources that no build and no deployment has used."""
    project = night.first.project
    reports = [one.tested.report for one in night.examples if one.tested and one.tested.report]
    if not project or project.row or night.review or len(reports) < len(night.examples):
        return []
    of_sessions = [line for report in reports for line in report.substitutions]
    stated = "\n".join([*of_sessions, *stored_substitutions(project.places.folder)])
    unused = [line for line in source_lines(project.settings) if redact(cited(line)) not in stated]
    return [f"the line {line.ami} of nomad_sources was not used tonight" for line in unused]


def _table(night: Night) -> list[ExampleRow]:
    if not night.rows:
        return []
    settings = night.first.planned[0].settings
    folders = [Path(str(settings.example)), *(line.directory for line in settings.more_examples)]
    return [_row(example, folder) for example, folder in zip(night.examples, folders, strict=True)]


def _row(example: ExampleRun, folder: Path) -> ExampleRow:
    steps = [step for step in example.steps if step.name not in ("build", "keep")]  # these are shared
    seconds = round(sum(step.seconds for step in steps), 1)
    row = ExampleRow(example.name or folder.resolve().name, os.path.relpath(folder), "not judged", "", seconds, "")
    if not (example.verdict or any(step.error for step in steps)):
        return row
    found = causes(_of_first(Night(replace(example, steps=steps))).report)
    row = replace(row, report=str(example.places.report))
    return replace(row, outcome="failed", cause=found[0].sentence) if found else replace(row, outcome="passed")
