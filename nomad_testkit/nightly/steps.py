"""The steps of a night, in their order."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.culprit import investigate
from nomad_testkit.nightly.differences import with_differences
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.outputs import clear_records, clear_verdict, write_files, write_outputs
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import preflight, validated
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.review.merge_base import merge_base
from nomad_testkit.nightly.review.remembering import remember, todays_fingerprint
from nomad_testkit.nightly.review.start import (
    begin_review,
    delete_unneeded,
    inherit_from_rollout,
    provide_base,
    start_from_base,
    warnings_of_base,
)
from nomad_testkit.nightly.revisions.baselines import find_baseline
from nomad_testkit.nightly.revisions.build import build, discarded_on_error
from nomad_testkit.nightly.revisions.keep import commit_night, delete_earlier, locked_name, update_own_baseline
from nomad_testkit.nightly.revisions.last_configuration import note_versions, with_copy, with_last_configuration
from nomad_testkit.nightly.revisions.plain_text import remove_plain_text
from nomad_testkit.nightly.revisions.start_folders import remove_start_folders
from nomad_testkit.nightly.rows import new_row, row_built, row_plan, with_rows
from nomad_testkit.nightly.session.suites import run_suites
from nomad_testkit.nightly.verdict import judge_night, why_no_rollout
from nomad_testkit.results.acceptances import EVERY_LOSS_WARNING


def run_night(request: Request, progress: Progress) -> Night:
    """Run a night and write its outputs, however it ends. An error or Ctrl-C ends it, and is recorded in its step."""
    night = Night(request, Places.without_settings(request))
    with ExitStack() as lock:
        lock.callback(remove_start_folders)
        try:
            _run_steps(night, lock, Screen(progress, verbose=request.verbose))
        except (TestkitError, KeyboardInterrupt):
            if not (night.failed_steps or night.is_final):  # it came between two steps
                raise
        finally:
            with night.only_warning("while the verdict was written"), deferred(progress):
                if not night.is_waiting:
                    write_outputs(night, progress)
    return night


def _run_steps(night: Night, lock: ExitStack, screen: Screen) -> None:
    _preflight(night, lock, screen)
    if not night.touched:
        night.is_final = True
        return
    project, plan = night.planned

    with night.step("build"):
        built = night.built = build(project, plan, night.request.reused, screen)
        with discarded_on_error(project, built, screen.detail):
            built = night.built = with_rows(with_copy(project, plan, built), night.rows)

    with ExitStack() as unjudged:
        unjudged.enter_context(discarded_on_error(project, built, screen.detail))
        if night.review:
            with night.step("base"):
                provide_base(night, night.review, screen)
        for example in night.touched:
            if example is not night:
                screen.step("example", f"testing the example {example.planned[0].row}")
                with example.step("build"):
                    example.built = with_copy(*example.planned, row_built(*example.planned, built, screen))
                own = replace(example.built, new=())
                unjudged.enter_context(discarded_on_error(example.planned[0], own, screen.detail))
            _test(example, screen)
    if night.review:
        night.warnings += warnings_of_base(night.review)

    for example in night.touched:
        _judge(example, screen)
    _search(night, screen)
    _keep(night, screen)


def _preflight(night: Night, lock: ExitStack, screen: Screen) -> None:
    def waiting(line: str) -> None:
        night.is_waiting = True
        screen.say(line)

    request, suites = night.request, night.request.suites
    with night.step("preflight"):
        try:
            project = night.project = read_project(night.request)
            night.places = project.places
            if not request.as_base:  # whose review holds the lock
                lock.enter_context(locked_name(request, project, waiting))
            night.is_waiting = False
        finally:
            if not night.is_waiting:
                clear_verdict(night.places)
                screen.begin_log(night.places.log)
        clear_records(night.places)
        if not request.as_base:
            night.warnings += remove_plain_text(project, request.night_name())
        if project.row:  # it would release an AMI that only this example has tested
            raise UsageError("--nomad-row: a night tests all examples; use it with pytest")
        if project.settings.more_examples and not project.settings.example:
            raise UsageError("found nomad_more_examples without a first example; name that in nomad_infrastructure")
        if project.settings.accept_losses:
            night.warnings.append(EVERY_LOSS_WARNING)
        base = None if request.base is None else merge_base(Path.cwd(), request.base)
        screen.step("preflight", "checking the settings and the configuration")
        plan = night.plan = preflight(project, suites, screen.say)
        if request.may_release:
            _validate(night, screen)
    if set(suites) != {"ami"}:  # which needs no example, and releases nothing
        night.rows = {line.name: new_row(night, project, line) for line in project.settings.more_examples}
    for row in night.rows.values():
        with row.step("preflight"):
            row.project = read_project(row.request)
            row.places = row.project.places
            clear_verdict(row.places)
            clear_records(row.places)
            row.plan = row_plan(row.project, plan, suites, screen.say)
            if request.may_release:
                _validate(row, screen)

    if base is None:
        night.fingerprint = todays_fingerprint(night)
        return
    with night.step("change"):
        review = begin_review(night, base, lock.enter_context(scratch_folder()))
        if not (review.version and review.changes_only_terraform):  # else the deployment comes next, and does that
            for example in night.touched:
                _validate(example, screen)


def _validate(example: Night, screen: Screen) -> None:
    example.plan = validated(*example.planned, screen.detail)


def _test(example: Night, screen: Screen) -> None:
    review = example.review
    with example.step("baseline"):
        if review:
            start_from_base(example, review)
        project, plan, built = example.subject
        built = example.built = with_last_configuration(project, plan, built)
        built = example.built = find_baseline(example.request, project, plan, built, screen)
    with example.step("suites"):
        screen.step("suites", "launching the hosts")
        example.tested = run_suites(example.request, project, plan, built, screen)
        report = example.tested.require_verdict()
    if review and report.outcome != "passed":
        with example.step("attribution"):
            if any(test.reporter for test in report.tests) and not plan.versions:
                _validate(example, screen)  # an invalid configuration is bad input, as in a night
            inherit_from_rollout(example, review, screen)


def _judge(example: Night, screen: Screen) -> None:
    assert example.tested is not None
    (project, plan, built), report = example.subject, example.tested.require_verdict()
    with example.step("verdict"):
        note_versions(project, plan, built)
        built = example.built = with_differences(project, plan, built, screen.detail)
        example.verdict = judge_night(project, plan, built, report)
        example.no_rollout = why_no_rollout(example.request, project, plan, built, report)
        example.is_history_lost = bool(example.no_rollout) and example.request.expect_last_good and not built.start


def _search(night: Night, screen: Screen) -> None:
    """Search for the culprit in the first red example that allows it; the time limit is the whole night's."""
    for example in night.touched:
        (project, plan, built), (report, verdict) = example.subject, example.judged
        if verdict.passed or not built.start:
            continue
        # The search takes minutes, and a CI job that is killed meanwhile should have its verdict.
        write_files(night)
        with example.step("culprit"):
            example.investigation = investigate(example.request, project, plan, built, report, screen)
        if example.investigation:
            return


def _keep(night: Night, screen: Screen) -> None:
    with deferred(screen.say, "the verdict is being stored"), night.step("keep"):
        if night.is_releasable:
            commit_night(night, screen.say)
        night.is_final = True
        for example in night.examples if night.is_releasable else ():
            with night.only_warning("the repository's baseline is not updated"):
                update_own_baseline(example, screen.say)
        with night.only_warning("no review can reuse these results"):
            remember(night)
        with night.only_warning("earlier nights are not all deleted"):
            if night.review:
                delete_unneeded(night, screen.detail)
            elif night.request.may_release:
                delete_earlier(night, screen.detail)
