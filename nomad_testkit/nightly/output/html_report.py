"""Write report.html, and the page of each further example."""

from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.closing import closing_of
from nomad_testkit.nightly.output.summary import ExampleSummary, StepFailure, Summary, summarize
from nomad_testkit.report import page
from nomad_testkit.report.causes import causes, failed_results
from nomad_testkit.report.model import RunReport, TestRecord
from nomad_testkit.results.result import FAILED, STEP, Result


def write_report(summary: Summary) -> None:
    """Write the pages. Each failed step, and each further red example, is one more test. Raise TestkitError."""
    first, *rows = (replace(one, report=_with_tests(one, one.steps)) for one in summary.examples)
    night, closing = summary.night, closing_of(replace(summary, first=first, rows=rows))
    steps, failures = [], list(failed_results(first.report))
    for row in summary.rows:
        if found := causes(row.report):
            message = "\n".join([*(one.sentence for one in found), f"report: {row.run.places.report}"])
            step = StepFailure(f"example {row.name}", f"[{row.name}] {found[0].sentence}", message, row.report.began)
            steps.append(step)
            failures.append(Result(STEP, f"the example {row.name}", FAILED, step.headline, tests=(step.nodeid,)))
    report = replace(_with_tests(first, steps), failures=tuple(failures), examples=tuple(summary.table))
    for places in night.first.places.with_shared:
        page.write(report, page.prepare(places.report), closing)
    for run in night.rows:
        alone = Night(run, review=night.review)
        if run.verdict or alone.failed_steps:
            write_report(summarize(alone))


def _with_tests(example: ExampleSummary, steps: Sequence[StepFailure]) -> RunReport:
    tests = [_as_test(step, example.run.request.command) for step in steps]
    return replace(example.report, tests=(*example.report.tests, *tests))


def _as_test(step: StepFailure, command: str) -> TestRecord:
    return TestRecord(
        step.nodeid,
        "failed",
        began=step.began,
        call_seconds=step.seconds,
        finished=True,
        headline=step.headline,
        message=step.message,
        evidence=step.details,
        artifacts=step.artifacts,
        command=command,
    )
