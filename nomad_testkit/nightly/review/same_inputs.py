"""Give a suite the base's result, if its inputs are identical to the base's."""

from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.bundled_suites import AMI, BASICS, ROLLOUT
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.own_code import why_one_cluster
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.review.reach import configuration_of
from nomad_testkit.nightly.revisions.versions import Findings
from nomad_testkit.report.model import RunReport, TestRecord

_AS_ON_THE_BASE = "it has the base's result, since its inputs are the same"
_NO_UPGRADE = "a rollout needs three servers, and the base has the same configuration and AMIs"


def reusable_tests(example: ExampleRun) -> list[TestRecord]:
    """List the tests of the suites that the project's jobs cannot affect. A suite with any failure is left out."""
    found = []
    for module in (AMI,) if why_one_cluster(*example.planned) else (AMI, BASICS):
        tests = [test for test in example.report.tests if test.bundled_module == module.name]
        if all(test.outcome in ("passed", "skipped") and not (test.is_left or test.reporter) for test in tests):
            found += tests
    return found


def spare_suites(example: ExampleRun, change: Change, base: Findings) -> None:
    """Note the suites that need not run, for an example that has the base's AMIs."""
    if not change.has_same_suites or example.request.suites:
        return
    modules = [AMI.name]
    if configuration_of(example.name) not in change.parts:
        if not why_one_cluster(*example.planned):  # or else the changed jobs are among its inputs
            modules.append(BASICS.name)
        if example.planned[0].settings.servers == 1:  # or else the changed jobs have to survive a rollout
            example.spared[ROLLOUT.name] = _NO_UPGRADE
    example.reused = [_without_its_session(test) for test in base.tests if test.bundled_module in modules]
    example.spared |= dict.fromkeys((test.bundled_module for test in example.reused), _AS_ON_THE_BASE)


def _without_its_session(test: TestRecord) -> TestRecord:
    known = tuple({**entry, "known": True} for entry in test.findings)
    return replace(
        test, run_id="", worker="", setup_seconds=0, call_seconds=0, teardown_seconds=0, artifacts="", findings=known
    )


def with_reused(report: RunReport, reused: Sequence[TestRecord]) -> RunReport:
    """Put the base's tests in the place of those that a session has skipped for them."""
    by_subject, tests = {test.subject: test for test in reused}, []
    for test in report.tests:
        if test.is_excused and (of_base := by_subject.get(test.subject)):
            results = tuple(replace(one, tests=(test.nodeid,)) for one in of_base.results)
            tests.append(replace(of_base, nodeid=test.nodeid, began=test.began, results=results))
        else:
            tests.append(test)
    return replace(report, tests=tuple(tests))
