"""What a review does in place of a night: it starts from its base, and keeps only what the next review can reuse."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path

from nomad_testkit.amis.keep import NightlyAmis
from nomad_testkit.baseline.record import write_record
from nomad_testkit.bundled_suites import ROLLOUT
from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.files.private import replace_private
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.review.base_night import run_base_night
from nomad_testkit.nightly.review.change import Review
from nomad_testkit.nightly.review.fingerprint import ACCEPTANCES
from nomad_testkit.nightly.review.merge_base import MergeBase
from nomad_testkit.nightly.review.reach import TEMPLATE, TESTS
from nomad_testkit.nightly.review.remembering import known_versions, repository_for, todays_fingerprint
from nomad_testkit.nightly.revisions.build import Built, Start
from nomad_testkit.nightly.revisions.versions import Version, amis_for
from nomad_testkit.nightly.session.suites import roll_start
from nomad_testkit.report.results import results_of
from nomad_testkit.results import acceptances
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.results.verdict import judge
from nomad_testkit.settings import STARTS


def begin_review(night: Night, base: MergeBase, scratch: Path) -> Review:
    """Find out what has changed, and what is known of it. Raise TestkitError."""
    settings = night.planned[0].settings
    for name, source in settings.sources.items():
        if name.partition(" ")[0] in STARTS:
            raise UsageError(f"{source}: a review starts from its base; leave it out, or choose another with --base")
    with _reading(base):
        review = Review.of(base, repository_for(night, base.top), night.request, scratch)
    for example in night.examples:
        example.review = review
        example.is_untouched = not review.touches(example.planned[0].row)
    if night.touched:
        night.fingerprint = todays_fingerprint(night)
        versions = _versions(night, review)
        night.request = replace(
            night.request, reused=amis_for(night.fingerprint, versions) if night.fingerprint else {}
        )
    return review


def _versions(night: Night, review: Review) -> list[Version]:
    """List the usable versions. That of the base comes first, and becomes the review's."""
    settings, request = night.planned[0].settings, night.request
    stores = [NightlyAmis.of(settings, name, print) for name in (request.night_name(), request.kept_name())]
    versions = known_versions(night).usable([ami.ami_id for store in stores for ami in store.every()])
    tested = [one for one in versions if one.examples and one.fingerprint == review.of_base]
    review.version = next(iter(tested), None)
    return [*tested, *versions]


def provide_base(night: Night, review: Review, screen: Screen) -> None:
    """Test the base, unless a night or a review has. Raise TestkitError."""
    if review.version:
        screen.step("base", f"reusing the results of {review.base}")
        return
    _, plan, built = night.subject
    screen.step("base", f"testing {review.base} first, since no night or review here has")
    amis = amis_for(review.of_base, _versions(night, review))
    if plan.recipes and TEMPLATE not in review.changed:
        amis = built.amis
    with _reading(review.base):
        why, is_broken = run_base_night(review, night.request, amis, screen)
    _versions(night, review)
    if review.version is None:
        review.no_version, review.is_base_broken = why, is_broken


def warnings_of_base(review: Review) -> list[str]:
    """Return a warning for each input that the base had to do without."""
    return [
        f"the base is tested without the content of {name}: {why}"
        for name, why in review.repository.unavailable.items()
    ]


def start_from_base(example: Night, review: Review) -> None:
    """Give an example the base as its start, and the base's failures as acceptances. Raise TestkitError."""
    project, plan, built = example.subject
    findings = review.version.examples.get(project.row) if review.version else None
    if not (review.version and findings):
        example.built = _without_base(built, review)
        return

    folder, inherited = review.scratch / f"example-{project.row}", review.inherited(project.row)
    names = {"", *built.amis}
    amis = {name: ami for name, ami in review.version.amis.items() if name in names or "" in built.amis}
    start = Start({} if amis == built.amis else amis)
    with _reading(review.base):
        folder.mkdir()
        if findings.inputs and built.copy:
            directory = review.repository.check_out(review.base.commit, folder / "tree") / findings.inputs.directory
            findings.inputs.write(directory)
            start = Start(amis, directory)
        write_record(findings.record, folder / "record.json")
        has_same_amis = amis == built.amis
        may_leave = review.changes_only_terraform and has_same_amis and not example.request.suites
        facts = {"inherited": list(map(asdict, inherited)), "may_leave": may_leave}
        replace_private(folder / "review.json", json.dumps(facts))
    example.project = replace(project, acceptances=[*project.acceptances, *inherited])
    example.plan = replace(plan, review_file=folder / "review.json")
    example.built = replace(built, start=start, baseline=folder / "record.json", commit=review.base.commit)


def _without_base(built: Built, review: Review) -> Built:
    """A branch may repair its base. But if the base could not even be tried, the review must not pass unnoticed."""
    if review.version:
        return replace(built, no_baseline="the base does not have this example")
    if review.is_base_broken:
        return replace(built, no_baseline=f"the base gives no cluster: {review.no_version}")
    cause = f"the base, {review.base}, cannot be tested: {review.no_version}"
    remedy = "Accept this if the branch is meant to repair it."
    failure = Result(STEP, "the base", FAILED, cause, remedy, (f"{review.base.commit[:12]} cannot be tested",))
    return replace(built, no_baseline="the base has no results", results=[*built.results, failure])


def inherit_from_rollout(example: Night, review: Review, screen: Screen) -> None:
    """If the rollout has failed, accept what also fails when the base is rolled out over itself."""
    assert example.tested is not None
    project, plan, built = example.subject
    report = example.tested.require_verdict()
    rollouts = [test for test in report.tests if test.bundled_module == ROLLOUT.name]
    has_failed_alone = [test.bad for test in rollouts] == [False, True]  # the first one judges the plan
    # That session has today's settings, so they have to be the base's.
    if not (has_failed_alone and built.start.example and review.changed.isdisjoint((TESTS, ACCEPTANCES))):
        return
    if not any(test.reporter for test in report.tests):  # without a cluster, the review is red anyway
        screen.step("base", "rolling it out over itself, to see whether that fails too")
        tests = roll_start(example.request, project, plan, built, screen).require_verdict().tests
        failures = judge((), results_of(tests), (), (), utc_today()).failures
        inherited = acceptances.inherited({one.id: one.values for one in failures if one.kind != STEP})
        example.project = replace(project, acceptances=[*project.acceptances, *inherited])


def delete_unneeded(night: Night, progress: Progress) -> None:
    """Delete the copies of reviews, and their AMIs but for this one's two sides. Raise TestkitError and OSError."""
    project, _, built = night.subject
    needed = {*built.amis.values(), *project.settings.var.values()}
    if night.review and night.review.version:
        needed.update(night.review.version.amis.values())
    for folder in (project.configurations.folder, project.storage_of_rows):
        shutil.rmtree(folder, ignore_errors=True)
    store = NightlyAmis.of(project.settings, project.name, progress)
    for ami in store.every():
        if ami.ami_id not in needed:
            store.delete(ami)


@contextmanager
def _reading(base: MergeBase) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise TestkitError(f"the working tree cannot be compared with {base}: {error}") from error
