"""Store what a night has built and seen, so that a review of a later change can start from it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from nomad_testkit.baseline.record import read_record
from nomad_testkit.bundled_suites import ROLLOUT
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import repository_of
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.review.fingerprint import Fingerprint, fingerprint
from nomad_testkit.nightly.review.reach import reaches
from nomad_testkit.nightly.review.tree import Repository
from nomad_testkit.nightly.revisions.suite_record import suite_record, with_suites
from nomad_testkit.nightly.revisions.versions import Findings, KnownVersions, Version
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.results.result import STEP, Result


def repository_for(night: Night, top: Path) -> Repository:
    """Return the checkout of a night that has planned its examples. Raise TestkitError and OSError."""
    examples = [one.planned for one in night.examples]
    return Repository(top, examples[0][0], reaches(top, examples))


def todays_fingerprint(night: Night) -> Fingerprint | None:
    """Return that of a night's working tree; None if git cannot tell, which only costs a review its shortcut."""
    if night.request.as_base:
        return night.request.as_base
    with suppress(TestkitError, OSError):
        if top := repository_of(Path.cwd()):
            repository = repository_for(night, top)
            return fingerprint(repository, repository.working_tree(), night.request)
    return None


def known_versions(night: Night) -> KnownVersions:
    """Return the store that nights and reviews of one name share."""
    return KnownVersions.of(night.request.night_name(), night.planned[0].settings.target)


def remember(night: Night) -> None:
    """Store a night's version, with its findings if it has run all suites. Raise TestkitError and OSError."""
    project, plan, built = night.subject
    if plan.given and project.has_template and not night.request.as_base:  # the AMI may be of any version
        return
    if night.fingerprint is None or night.fingerprint != todays_fingerprint(night):  # it was edited meanwhile
        return
    version = Version(night.fingerprint, built.amis, is_built=bool(plan.recipes))
    if not night.review and all(one.verdict and not one.has_fatal_failure for one in night.examples):
        version = replace(version, examples={one.planned[0].row: _findings(one) for one in night.examples})
    known_versions(night).add(version)


def _findings(example: Night) -> Findings:
    (project, _, built), (report, verdict) = example.subject, example.judged
    record = suite_record(report, verdict.remembered)
    if project.places.baseline.exists():
        record = with_suites(read_record(project.places.baseline), record)
    # What only the way from the last good night has caused, a branch can cause again.
    of_the_way = {test.nodeid for test in report.tests if test.bundled_module == ROLLOUT.name}
    has_fixed_baseline = built.baseline is not None and built.baseline == project.settings.baseline
    own = [
        one
        for one in verdict.failures
        if one.kind != STEP and (has_fixed_baseline or not one.is_loss) and not _is_only_in(one, of_the_way)
    ]
    return Findings(record, Inputs.read(built.copy) if built.copy else None, {one.id: one.values for one in own})


def _is_only_in(failure: Result, tests: set[str]) -> bool:
    return bool(failure.tests) and tests.issuperset(failure.tests)
