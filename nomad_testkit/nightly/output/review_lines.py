"""What a review says beyond a night."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from nomad_testkit.baseline.host_news import LEFT
from nomad_testkit.nightly.night import ExampleRun, Night, Review
from nomad_testkit.nightly.output.cause_first import cause_first
from nomad_testkit.nightly.output.caveats import NOT_COMPARED
from nomad_testkit.nightly.output.objections import grouped, topic_of
from nomad_testkit.nightly.output.remarks import accepted_causes
from nomad_testkit.nightly.output.summary import ExampleSummary
from nomad_testkit.nightly.verdict import left_jobs, left_suites
from nomad_testkit.plugin.night_request import ENVIRONMENT_TESTED
from nomad_testkit.redaction import redact
from nomad_testkit.report.causes import quoted_briefly
from nomad_testkit.report.closing import Remark, listed, of_example
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.result import Result
from nomad_testkit.words import counted, cut_end

_WIDTH = 100


def example_lines(example: ExampleRun, report: RunReport) -> Iterator[str]:
    """Yield the lines of one example that are never left out: the base's failures, and what has not run."""
    causes = list(grouped(replace(report, clusters=(), failures=tuple(inherited_failures(example)))))
    if len(causes) == 1:
        yield f"the base fails too: {quoted_briefly(causes[0], cause_first(causes[0].sentence, causes[0].results))}"
    elif causes:
        yield f"the base fails too, in {len(causes)} ways: {listed(map(topic_of, causes), _WIDTH)}"
    if example.why_not_repeated:
        yield redact(
            f"the base may fail too: the rollout could not be repeated on it, since {example.why_not_repeated}"
        )
    elif example.repeated_for and not causes:
        yield "the rollout has failed, so it was repeated on the base, which does not fail in that way"
    if left := left_to_night(example):
        why = "the hosts get nothing new" if set(left) - {"build", "ami"} else "the template's inputs are the same"
        yield f"left to the night: {', '.join(left)}, since {why}"
    if jobs := left_jobs(report):
        yield f"left to the night: {counted(len(jobs), 'job')} that the change does not concern: {listed(jobs, _WIDTH)}"
    if others := [file for test in report.tests for name, file in test.properties if name == ENVIRONMENT_TESTED]:
        yield f"also tested: the jobs with the values of {listed(others, _WIDTH)}"
    for row in (row for row in report.jobs if row.why_fresh):
        yield cut_end(f"not tested as an update: job {row.job}, since {row.why_fresh}", 3 * _WIDTH)
    if reused := reused_suites(example):
        yield f"the base's result: {', '.join(reused)}, whose inputs are the same"


def change_lines(review: Review, examples: Sequence[ExampleSummary]) -> Iterator[str]:
    """Yield why everything was tested, and what only the branch accepts."""
    change, plan = review.change, examples[0].run.plan
    if plan and plan.has_only_jobs:
        if review.removed_jobs:
            yield f"removed: {listed([f'job {name}' for name in review.removed_jobs], _WIDTH)}"
        if examples[0].run.verdict and not examples[0].run.may_leave_jobs:
            yield "all jobs ran, since the change may concern each of them"
    elif reasons := listed(change.build_reasons, _WIDTH):
        has_template = plan is None or bool(plan.recipes)
        yield redact(f"called for a build: {reasons}" if has_template else f"all suites ran because of {reasons}")
    if review.is_judged_again:
        yield "judged again: the results of the last review, since only acceptances were added"
    if review.is_revert:
        yield f"not compared: {review.base}, since the branch only undoes changes that no night has shipped"
    used = set()
    for example in examples:
        for cause, why in accepted_causes(example, change.added_acceptances.__contains__):
            yield of_example(example.name, f"the branch accepts: {cause.sentence} ({redact(why)})")
        used |= {one for _, some in (example.run.verdict.covered if example.run.verdict else ()) for one in some}
    for one in change.added_acceptances:
        if one not in used:  # tonight has no such failure
            values = "; ".join(one.values or ())
            yield redact(of_example(one.example, f"the branch accepts: {one.subject}: {values} ({one.reason})"))
    yield from (redact(f"the branch waives: {line}") for line in change.added_waivers)


def not_compared(review: Review) -> list[Remark]:
    """List the inputs that the base shares with the branch, since git does not have their earlier values."""
    topic, lines = "inputs that git does not have", review.change.not_compared
    return [Remark(NOT_COMPARED, redact(line), topic, is_known=review.version is not None) for line in lines]


def without_effect(night: Night) -> Iterator[str]:
    """Yield a line if a green review's Terraform has changed nothing, as in code that a variable turns off."""
    runs = night.touched
    if not (night.review and night.passed and runs):
        return
    was_compared = all(run.start.baseline.file and run.places.baseline.exists() for run in runs)
    has_effect = any(result.differences for run in runs for result in run.judged[1].results)
    files = [name for name in night.review.change.files if name.endswith((".tf", ".tofu"))]
    if files and was_compared and not has_effect:
        yield redact(f"no effect: a fresh deployment with these variables shows no change from {listed(files, _WIDTH)}")


def inherited_failures(example: ExampleRun) -> list[Result]:
    """List the failures that only pass because the base has them too."""
    return example.verdict.inherited if example.verdict else []


def reused_suites(example: ExampleRun) -> list[str]:
    """List the suites that have the base's result."""
    modules = dict.fromkeys(test.bundled_module for test in example.reused) if example.verdict else {}
    return [module.removeprefix("test_") for module in modules]


def left_to_night(example: ExampleRun) -> list[str]:
    """List the steps and suites that a review has spared."""
    if not example.verdict:
        return []
    (_, plan), report = example.planned, example.report
    suites = sorted(left_suites(report))
    suites += [part for test in report.tests for name, part in test.properties if name == LEFT]
    return ["build", *suites] if plan.recipes and not (example.candidate.built or example.name) else suites
