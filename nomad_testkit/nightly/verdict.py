"""The step `verdict`: gather a night's results for `results.verdict`, and say what it has not shown."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.record import CONFIG, FINDINGS, UNPROVIDED, kind_of
from nomad_testkit.baseline.sources.agents import VERSION
from nomad_testkit.bundled_suites import BOOT, ROLLOUT, UPGRADE
from nomad_testkit.nightly.job_changes import JobChanges
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.request import LOG, Places
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.revisions.suite_record import suite_record
from nomad_testkit.plugin.night_request import JOB_LEFT
from nomad_testkit.report.causes import of_problems
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import accepting, utc_today
from nomad_testkit.results.result import FAILED, NOT_JUDGED, STEP, TEST, Result
from nomad_testkit.results.values import digest
from nomad_testkit.results.verdict import Verdict, judge
from nomad_testkit.scenarios.boot import NO_KVM, TURNED_OFF


def judge_example(example: ExampleRun) -> Verdict:
    """Judge an example by the report of its suites."""
    (_, plan), start, report = example.planned, example.start, example.report
    earlier = start.baseline.results
    results = [*results_of(report.tests), *of_problems(report), *example.results]
    results += _of_the_session(report)
    jobs = JobChanges.between(start.baseline.file, example.places.baseline)
    results += _of_the_baseline(example.places, start, report, jobs, has_newcomer=_has_newcomer(results))
    results += jobs.new_inputs(report.jobs, start.baseline.suites.unprovided if start.baseline.suites else None)
    # A review's base starts from nothing, and the branch would inherit these failures.
    edited = set() if example.request.as_base else jobs.edited(report.jobs)
    if example.base_jobs and example.base_jobs.record and not example.may_leave_jobs:
        edited = {row.job for row in report.jobs}  # nobody knows how they fared with the base's cluster and settings
    deleted = jobs.deleted(start.commit, earlier, results)
    earlier = jobs.still_expected(earlier, [*deleted, *left_jobs(report)])
    results = jobs.with_removals(results, deleted)
    results = jobs.with_causes(results, lambda one: bool(accepting(one, example.acceptances, utc_today())))
    if "boot" not in plan.whole and plan.example is not None:
        booted = [one for one in earlier if one.kind == TEST and one.subject.startswith(f"{BOOT.name}::")]
        why = TURNED_OFF if example.planned[0].settings.forbids_boot else NO_KVM
        results += [replace(one, outcome=NOT_JUDGED, cause=why, excuse=why) for one in booted]
    if start.origin == "base":
        # One acceptance covers all that only says again that the base cannot be deployed.
        gaps = tuple(one.id for one in start.gaps)
        results = [replace(one, follows=gaps) if one.kind == STEP and not one.is_fatal else one for one in results]
    verdict = judge(report.planned, results, earlier, example.acceptances, utc_today(), edited)
    # A new failure may have stopped the session, but a known one is no reason to leave tests out.
    has_finished = verdict.passed or report.outcome == "passed"
    if has_finished and example.request.base is not None and (lost := _deselected(example)):
        verdict = judge(report.planned, [*results, *lost], earlier, example.acceptances, utc_today(), edited)
    without_result = example.spared.keys() - {test.bundled_module for test in example.reused}
    left = {test.nodeid for test in report.tests if test.is_left or test.bundled_module in without_result}
    if left or left_jobs(report):  # an acceptance may be for one of them
        return replace(verdict, spent=[], excused=[one for one in verdict.excused if left.isdisjoint(one.tests)])
    return verdict


def _deselected(example: ExampleRun) -> list[Result]:
    """List the tests that ran on the base, and that the branch leaves out. Its night could release nothing."""
    report, request, baseline = example.report, example.request, example.start.baseline
    # The base has run with the same command line, unlike a night.
    is_of_a_night = example.start.origin != "base" or baseline.file == example.planned[0].settings.baseline
    if is_of_a_night and (request.suites or request.pytest_options):
        return []
    left_out = set(report.planned) - {test.subject for test in report.tests}
    lost = [one for one in baseline.results if one.kind == TEST and one.subject in left_out]
    return [replace(one, outcome=NOT_JUDGED, cause="pytest's options or a hook leave it out") for one in lost]


def left_suites(report: RunReport) -> list[str]:
    """List the suites that a review has left to the night."""
    modules = [test.bundled_module for test in report.tests if test.is_left]
    return list(dict.fromkeys(module.removeprefix("test_") for module in modules))


def left_jobs(report: RunReport) -> list[str]:
    """Name the jobs that a review has left to the night."""
    return sorted({job for test in report.tests for name, job in test.properties if name == JOB_LEFT})


def _of_the_session(report: RunReport) -> list[Result]:
    """Return the failure that no test reports."""
    if report.outcome == "passed" or report.problems or any(test.bad for test in report.tests):
        return []
    cause = f"pytest has failed, although none of its tests has; see {LOG}"
    return [Result(STEP, "pytest", FAILED, cause, is_fatal=True)]


def _of_the_baseline(
    places: Places, start: Revision, report: RunReport, jobs: JobChanges, *, has_newcomer: bool
) -> Iterator[Result]:
    """Yield the differences that no test can see, since they are in what the tests report."""
    if start.exists and start.baseline.file is None and places.baseline.exists():
        # A night that replaces the last good one without a comparison would make its losses the new baseline.
        cause = f"tonight's cluster has no baseline to be compared with: {start.baseline.why_missing}"
        remedy = "Accept this if the old version can no longer be deployed."
        value = f"the version {digest(start.subject)} cannot be recorded"
        yield Result(STEP, "baseline", FAILED, cause, remedy, (value,), is_loss=True)
    if start.baseline.suites:
        has_run_all = report.outcome == "passed" and set(report.planned) <= {test.subject for test in report.tests}
        has_run_all &= not (left_suites(report) or left_jobs(report))
        for one in compare(start.baseline.suites, suite_record(report)).differences:
            if one.section != UNPROVIDED and (one.new is not None or has_run_all):
                stays_a_warning = has_newcomer and one.section == FINDINGS and one.old is None
                yield jobs.worded(replace(one, is_loss=one.is_loss and not stays_a_warning)).result()


def _has_newcomer(results: Sequence[Result]) -> bool:
    """Return whether the cluster has a new group, or a group a new agent."""
    added = [fields for one in results for fields in one.differences if fields["old"] is None]
    return any((kind_of(one["section"]), one["key"]) in (("hosts", "the group"), (CONFIG, VERSION)) for one in added)


def why_no_rollout(example: ExampleRun) -> str:
    """Return why no rollout was rehearsed; empty if one was, or if none was planned."""
    (project, plan), start, report = example.planned, example.start, example.report
    if "rollout" not in plan.suites or "rollout" in left_suites(report):
        return ""
    if start.origin == "base" and not start.exists:
        return "the base has nothing else to start from"
    if start.withheld and not start.exists:
        return start.withheld
    if project.row and not start.exists:
        return "no earlier night has passed with this configuration"
    if start.gaps and not start.exists:  # their failures have the reason
        return "there is no last good night to start from"
    if not start.exists:
        return (
            f"no earlier night of {project.name!r} has passed here, or the cache that kept it is lost; "
            "--from-ami names an AMI to start from"
        )
    rollouts = [test for test in report.tests if test.bundled_module == ROLLOUT.name and test.subject != UPGRADE]
    return "; ".join(dict.fromkeys(test.headline for test in rollouts if test.outcome in ("skipped", "xfailed")))
