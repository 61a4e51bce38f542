"""A night's verdict as a report, and as facts for scripts."""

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
from nomad_testkit.nightly.night import Night, Step
from nomad_testkit.nightly.output import news
from nomad_testkit.provision.terraform.changes.plan_verdict import OF_THE_PLAN
from nomad_testkit.provision.terraform.changes.second_plan import OF_A_SECOND_PLAN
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
from nomad_testkit.scenarios.rollout.upgrade import REFUSED
from nomad_testkit.substitutions import stand_in_warnings
from nomad_testkit.targets.embedded.source_images import cited

SINGLE = "default"
"""The name in the outputs of an AMI that is no part of a set."""
OF_A_STEP = "nightly::"
"""Begins the id of a failed step among the tests."""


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
        report = _with_verdict(report, night.verdict, night.request.command)
    steps = [as_test(step, night) for step in night.failed_steps]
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
    )


def _with_verdict(report: RunReport, verdict: Verdict, command: str) -> RunReport:
    """Add the verdict's failures to a report. One more test fails for those that no failed test has."""
    if verdict.passed:
        tests = tuple(replace(test, outcome="xfailed") if test.bad else test for test in report.tests)
        return replace(report, failures=(), tests=tests)
    nodeid, own = f"{OF_A_STEP}verdict", _without_a_failed_test(verdict, report)
    failures = tuple(replace(one, tests=(nodeid,)) if one in own else one for one in verdict.causes)
    if not own:
        return replace(report, failures=failures)
    message = "\n".join(line for one in own for line in (one.cause, accept_command([one])) if line)
    began = report.began + report.seconds
    test = TestRecord(nodeid, "failed", began, finished=True, headline=own[0].cause, message=message, command=command)
    return replace(report, failures=failures, tests=(*report.tests, test))


def _without_a_failed_test(verdict: Verdict, report: RunReport) -> list[Result]:
    failed = {test.nodeid for test in report.tests if test.bad}
    return [one for one in verdict.causes if failed.isdisjoint(one.tests)]


def as_test(step: Step, night: Night) -> TestRecord:
    """Return a failed step as a test."""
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
        command=night.request.command,
    )


def notes(night: Night) -> list[str]:
    """List what a reader would otherwise take for tested."""
    lines = []
    if rows := job_rows(night):
        lines.append(judged_line(rows))
    if night.no_rollout:
        lines.append(f"no rollout: {night.no_rollout}")
    if night.verdict and night.built:
        lines += [*news.unjudged_lines(night.verdict), *night.built.notes]
    return [*lines, *warning_lines(night)]


def warning_lines(night: Night) -> list[str]:
    """List the warnings about the night itself."""
    return [f"warning: {text}" for text in (*night.warnings, *_unused_sources(night))]


def stand_ins(night: Night, report: RunReport) -> list[str]:
    """Warn of the images that are not the team's own, if one of them may have caused a failure."""
    explained = {id for one in night.investigation.proven for id in one.failures} if night.investigation else set()
    may_be_image = any(_may_be_of_image(one) for one in failed_results(report) if one.id not in explained)
    has_failed_build = any(isinstance(step.error, PackerError) for step in night.failed_steps)
    if night.is_interrupted or not (may_be_image or has_failed_build):
        return []
    return stand_in_warnings(report.substitutions)


def _may_be_of_image(failure: Result) -> bool:
    """A loss is a difference from a night on the same stand-in, and no plan looks into an image."""
    is_of_plan = failure.subject.startswith((OF_THE_PLAN, OF_A_SECOND_PLAN, REFUSED))
    return not (failure.is_loss or is_of_plan or failure.kind == STEP)


def judged_rows(night: Night) -> dict[str, Night]:
    """Return the further examples that have a verdict. A failed step of a row is among the night's own."""
    return {name: row for name, row in night.rows.items() if row.verdict}


def _unused_sources(night: Night) -> list[str]:
    """Report the lines of nomad_sources that no build and no deployment has used."""
    reports = [one.tested.report for one in night.examples if one.tested and one.tested.report]
    if not night.project or night.project.row or night.review or len(reports) < len(night.examples):
        return []
    of_sessions = [line for report in reports for line in report.substitutions]
    stated = "\n".join([*of_sessions, *stored_substitutions(night.places.artifacts)])
    unused = [line for line in source_lines(night.project.settings) if redact(cited(line)) not in stated]
    return [f"the line {line.ami} of nomad_sources was not used tonight" for line in unused]


def job_rows(night: Night) -> list[JobEvent]:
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
        "jobs": {"judged": sum(row.is_judged for row in job_rows(night)), "total": len(job_rows(night))},
        "notes": [*stand_ins(night, report), *notes(night)],
        "report": str(night.places.report),
        "substitutions": list(report.substitutions),
        "results": [news.described_result(one) for one in verdict.results] if verdict else [],
    }


def _has_passed(step: Step, night: Night) -> bool:
    if step.name == "suites" and night.tested is not None:
        return step.error is None and night.tested.status == 0
    if step.name == "verdict" and night.verdict and night.tested and night.tested.report:
        return not _without_a_failed_test(night.verdict, night.tested.report)
    return step.error is None
