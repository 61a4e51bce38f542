"""Describe what a night has built and seen, so that a review of a later change can start from it."""

from nomad_testkit.bundled_suites import ROLLOUT
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.review.fingerprint import Fingerprint
from nomad_testkit.nightly.review.same_inputs import reusable_tests
from nomad_testkit.nightly.revisions.keep import records_of
from nomad_testkit.nightly.revisions.versions import Findings, Version
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.results.result import STEP, Result


def is_of_its_files(night: Night) -> bool:
    """Return whether a night has tested just the files of its checkout."""
    project, plan = night.first.planned
    is_of_any_version = plan.given and project.has_template
    return not (is_of_any_version or any(one.is_fatal for example in night.examples for one in example.results))


def version_of(night: Night, fingerprint: Fingerprint, *, with_findings: bool) -> Version:
    """Return a night's version. It has no findings if a failure has hidden others. Raise TestkitError."""
    findings = {}
    if with_findings and not any(failure.is_fatal for one in night.examples for failure in one.judged[1].failures):
        findings = {one.name: _findings(one) for one in night.examples}
    return Version(fingerprint, night.first.candidate.amis, findings, is_built=bool(night.first.planned[1].recipes))


def _findings(example: ExampleRun) -> Findings:
    (report, verdict), (suites, record) = example.judged, records_of(example)
    baseline, copy = example.start.baseline.file, example.candidate.configuration
    # What only the way from the last good night has caused, a branch can cause again.
    of_the_way = {test.nodeid for test in report.tests if test.bundled_module == ROLLOUT.name}
    has_fixed_baseline = baseline is not None and baseline == example.planned[0].settings.baseline
    own = [
        one
        for one in (*verdict.failures, *verdict.inherited)
        if one.kind != STEP and (has_fixed_baseline or not one.is_loss) and not _is_only_in(one, of_the_way)
    ]
    inputs, failures = Inputs.read(copy) if copy else None, {one.id: one.values for one in own}
    return Findings(record or suites, inputs, failures, reusable_tests(example))


def _is_only_in(failure: Result, tests: set[str]) -> bool:
    return bool(failure.tests) and tests.issuperset(failure.tests)
