"""A night's verdict as a report, as facts for scripts, and as the last lines of the terminal."""

from __future__ import annotations

import os
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from nomad_testkit.downloads.source_images.mapping import source_lines
from nomad_testkit.errors import PackerError, TestkitError, full_message, headline
from nomad_testkit.events import JobEvent
from nomad_testkit.files.formats import this_release
from nomad_testkit.nightly import news
from nomad_testkit.nightly.night import Night, Step
from nomad_testkit.redaction import redact
from nomad_testkit.report.causes import causes, failed_results
from nomad_testkit.report.jobs import job_tables, judged_line
from nomad_testkit.report.model import RunOutcome, RunReport, TestRecord
from nomad_testkit.report.origin import origin
from nomad_testkit.report.words import short
from nomad_testkit.results.acceptances import accept_command
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.results.verdict import Verdict
from nomad_testkit.runs.substituted import stored_substitutions
from nomad_testkit.substitutions import closing_lines, stand_in_warnings
from nomad_testkit.targets.embedded.source_images import cited

SINGLE = "default"
"""The name in the outputs of an AMI that is no part of a set."""
OF_A_STEP = "nightly::"
"""Begins the id of a failed step among the tests."""
COMMAND = "nomad-testkit nightly"


def report_of(night: Night) -> RunReport:
    """Return the report of the suites, if they ran, with each failed step as one more test."""
    began = night.steps[0].began
    report = night.tested.report if night.tested else None
    if report is None:
        report = RunReport(
            "failed",
            began,
            0.0,
            settings=tuple(night.project.settings.in_force()) if night.project else (),
            software={"nomad_testkit": this_release()},
            origin=origin(os.environ, Path.cwd()),
            substitutions=tuple(stored_substitutions(night.places.artifacts)),
        )
    outcome: RunOutcome = "passed" if night.passed else "failed"
    if night.verdict:
        report = _with_verdict(report, night.verdict)
    steps = [_as_test(step, night) for step in night.failed_steps]
    of_steps = [
        Result(STEP, short(one.nodeid), FAILED, one.headline, details=one.evidence, tests=(one.nodeid,), is_fatal=True)
        for one in steps
    ]
    return replace(
        report,
        failures=(*failed_results(report), *of_steps),
        outcome="interrupted" if night.is_interrupted else outcome,
        began=began,
        seconds=time.time() - began,
        tests=(*report.tests, *steps),
        notes=(*_stand_ins(night, report), *notes(night)),
        culprit=tuple(night.investigation.lines()) if night.investigation else (),
        differences=tuple(news.all_change_lines(night.verdict)) if night.verdict else (),
        news=tuple(news.news_lines(night.verdict, report, night.built)) if night.verdict and night.built else (),
    )


def _with_verdict(report: RunReport, verdict: Verdict) -> RunReport:
    """Add the verdict's failures to a report. One more test fails for those that no failed test has."""
    if verdict.passed:
        tests = tuple(replace(test, outcome="xfailed") if test.bad else test for test in report.tests)
        return replace(report, failures=(), tests=tests)
    nodeid, own = f"{OF_A_STEP}verdict", _without_a_failed_test(verdict, report)
    failures = tuple(replace(one, tests=(nodeid,)) if one in own else one for one in verdict.failures)
    if not own:
        return replace(report, failures=failures)
    message = "\n".join(line for one in own for line in (one.cause, accept_command([one])) if line)
    began = report.began + report.seconds
    test = TestRecord(nodeid, "failed", began, finished=True, headline=own[0].cause, message=message, command=COMMAND)
    return replace(report, failures=failures, tests=(*report.tests, test))


def _without_a_failed_test(verdict: Verdict, report: RunReport) -> list[Result]:
    failed = {test.nodeid for test in report.tests if test.bad}
    return [one for one in verdict.failures if failed.isdisjoint(one.tests)]


def _as_test(step: Step, night: Night) -> TestRecord:
    error = step.error
    assert error is not None
    if isinstance(error, KeyboardInterrupt):
        cause = message = f"the night was interrupted in its step {step.name}"
    elif isinstance(error, TestkitError):
        cause, message = headline(error), full_message(error)
    else:
        cause = message = f"nomad_testkit failed with {type(error).__name__}: {full_message(error)}"
    has_log = isinstance(error, PackerError) and error.log
    return TestRecord(
        f"{OF_A_STEP}{step.name}",
        "failed",
        began=step.began,
        call_seconds=step.seconds,
        finished=True,
        headline=redact(cause),
        message=redact(message),
        evidence=redact(message) if message != cause else "",
        artifacts=str(night.places.packer_log.parent.absolute()) if has_log else "",
        command=COMMAND,
    )


def notes(night: Night) -> list[str]:
    """List what a reader would otherwise take for tested."""
    lines = []
    if rows := _jobs(night):
        lines.append(judged_line(rows))
    if night.no_rollout:
        lines.append(f"no rollout: {night.no_rollout}")
    if night.verdict and night.built:
        lines += [*news.unjudged_lines(night.verdict), *night.built.notes]
    return [*lines, *(f"warning: {text}" for text in (*night.warnings, *_unused_sources(night)))]


def _stand_ins(night: Night, report: RunReport) -> list[str]:
    return [] if night.passed or night.is_interrupted else stand_in_warnings(report.substitutions)


def _unused_sources(night: Night) -> list[str]:
    """Report the lines of nomad_sources that no build and no deployment has used."""
    reports = [one.tested.report for one in night.examples if one.tested and one.tested.report]
    if not night.project or night.project.row or len(reports) < len(night.examples):
        return []
    of_sessions = [line for report in reports for line in report.substitutions]
    stated = "\n".join([*of_sessions, *stored_substitutions(night.places.artifacts)])
    unused = [line for line in source_lines(night.project.settings) if redact(cited(line)) not in stated]
    return [f"the line {line.ami} of nomad_sources was not used tonight" for line in unused]


def _jobs(night: Night) -> list[JobEvent]:
    """Return the rows of the project's jobs on tonight's cluster, or else those of a change."""
    tables = job_tables(night.tested.report.jobs) if night.tested and night.tested.report else []
    return tables[0][1] if tables else []


def named_amis(night: Night) -> dict[str, str]:
    """Return the AMIs under test by their names in the outputs."""
    amis = night.built.amis if night.built else {}
    return {name or SINGLE: ami for name, ami in amis.items()}


def facts(night: Night) -> dict[str, Any]:
    """Return the verdict in JSON types."""
    report = report_of(night)
    amis = night.built.amis if night.built else {}
    old = night.built.start.amis if night.built else {}
    verdict = night.verdict
    return {
        "passed": night.passed,
        "releasable": night.is_releasable,
        "ami": amis.get(""),
        "amis": named_amis(night),
        "from_ami": old.get(""),
        "from_amis": {name or SINGLE: ami for name, ami in old.items()},
        "suites": list(night.plan.suites) if night.plan else [],
        "steps": [
            {"name": step.name, "passed": _has_passed(step, night), "seconds": round(step.seconds, 1)}
            for step in night.steps
        ],
        "failures": [news.described_failure(cause) for cause in causes(report)],
        "culprits": list(night.investigation.culprits) if night.investigation else [],
        "search": night.investigation.describe() if night.investigation else None,
        "losses": news.described_losses(verdict) if verdict else [],
        "changes": [change.describe() for change in news.changes(verdict)] if verdict else [],
        "not_compared": news.not_compared(report, night.built) if night.built else [],
        "acceptances": news.described_acceptances(verdict) if verdict else [],
        "missing": list(verdict.missing) if verdict else [],
        "jobs": {"judged": sum(row.is_judged for row in _jobs(night)), "total": len(_jobs(night))},
        "notes": list(report.notes),
        "report": str(night.places.report),
        "substitutions": list(report.substitutions),
        "results": [one.describe() for one in verdict.results] if verdict else [],
    }


def _has_passed(step: Step, night: Night) -> bool:
    if step.name == "suites" and night.tested is not None:
        return step.error is None and night.tested.status == 0
    if step.name == "verdict" and night.verdict and night.tested and night.tested.report:
        return not _without_a_failed_test(night.verdict, night.tested.report)
    return step.error is None


def outcome_line(night: Night) -> str:
    """Return the verdict in one line."""
    if night.kept:
        return f"{'passed' if night.passed else 'failed'}: {night.kept.outcome}"
    step = night.failed_steps[-1]
    if night.is_interrupted:
        return f"interrupted in the step {step.name}"
    return f"failed in the step {step.name}: {_as_test(step, night).headline}"


def last_lines(night: Night, report: RunReport) -> list[str]:
    """Return the end of the terminal's output."""
    stand_ins = _stand_ins(night, report)
    other_notes = [note for note in report.notes if note not in stand_ins]
    lines = [*report.culprit, *report.news, outcome_line(night), *other_notes, f"report: {night.places.report}"]
    if night.places.packer_log.exists():
        lines.append(f"Packer's log: {night.places.packer_log}")
    if night.is_releasable and named_amis(night):
        lines.append(f"var file: {night.places.var_file}")
    has_culprit = any(one.investigation and one.investigation.culprits for one in night.examples)
    if night.built and night.kept and not (night.passed or has_culprit):
        for name, new in night.built.amis.items():
            if old := night.built.start.amis.get(name):
                lines.append(f"`nomad-testkit ami diff {old} {new}` shows what has changed")
    lines = [*stand_ins, *lines, *closing_lines(report.substitutions)]
    if any(isinstance(step.error, PackerError) for step in night.failed_steps):  # CI shows the end of a log
        lines.remove(outcome_line(night))
        lines.append(outcome_line(night))
    return lines
