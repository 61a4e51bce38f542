"""The steps of a night, in their order."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace

from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.baselines import find_baseline
from nomad_testkit.nightly.build import build, discarded_on_error
from nomad_testkit.nightly.culprit import investigate
from nomad_testkit.nightly.differences import with_differences
from nomad_testkit.nightly.keep import commit_night, delete_earlier, locked_name, update_own_baseline, what_is_kept
from nomad_testkit.nightly.last_configuration import note_versions, with_copy, with_last_configuration
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.outputs import clear_records, clear_verdict, write_files, write_outputs
from nomad_testkit.nightly.preflight import Plan, preflight, validated
from nomad_testkit.nightly.project import Project, read_project
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.rows import new_row, row_built, row_plan, with_rows
from nomad_testkit.nightly.screen import Screen
from nomad_testkit.nightly.suites import run_suites
from nomad_testkit.nightly.verdict import judge_night, why_no_rollout
from nomad_testkit.results.acceptances import EVERY_LOSS_WARNING


def run_night(request: Request, progress: Progress) -> Night:
    """Run a night and write its outputs, however it ends. An error or Ctrl-C ends it, and is recorded in its step."""
    night = Night(request, Places.without_settings(request))
    with ExitStack() as lock:
        try:
            _run_steps(night, lock, Screen(progress, verbose=request.verbose))
        except (TestkitError, KeyboardInterrupt):
            if not (night.failed_steps or night.kept):  # it came between two steps
                raise
        finally:
            with night.only_warning("while the verdict was written"), deferred(progress):
                if not night.is_waiting:
                    write_outputs(night, progress)
    return night


def _run_steps(night: Night, lock: ExitStack, screen: Screen) -> None:
    project, plan = _preflight(night, lock, screen)
    with night.step("build"):
        built = night.built = build(project, plan, screen)
        with discarded_on_error(project, built, screen.detail):
            built = night.built = with_rows(with_copy(project, plan, built), night.rows)
    with ExitStack() as unjudged:
        unjudged.enter_context(discarded_on_error(project, built, screen.detail))
        _test(night, screen)
        for name, row in night.rows.items():
            assert row.project is not None
            assert row.plan is not None
            screen.step("example", f"testing the example {name}")
            with row.step("build"):
                row.built = with_copy(row.project, row.plan, row_built(row.project, row.plan, built, screen))
            unjudged.enter_context(discarded_on_error(row.project, replace(row.built, new=()), screen.detail))
            _test(row, screen)
    for example in night.examples:
        _judge(example, screen)
    _search(night, screen)
    _keep(night, screen)


def _preflight(night: Night, lock: ExitStack, screen: Screen) -> tuple[Project, Plan]:
    def waiting(line: str) -> None:
        night.is_waiting = True
        screen.say(line)

    suites = night.request.suites
    with night.step("preflight"):
        try:
            project = night.project = read_project(night.request)
            night.places = project.places
            lock.enter_context(locked_name(project, waiting))
            night.is_waiting = False
        finally:
            if not night.is_waiting:
                clear_verdict(night.places)
                screen.begin_log(night.places.log)
        clear_records(night.places)
        if project.row:  # it would release an AMI that only this example has tested
            raise UsageError("--nomad-row: a night tests all examples; use it with pytest")
        if project.settings.more_examples and not project.settings.example:
            raise UsageError("found nomad_more_examples without a first example; name that in nomad_infrastructure")
        if project.settings.accept_losses:
            night.warnings.append(EVERY_LOSS_WARNING)
        screen.step("preflight", "checking the settings and the configuration")
        plan = night.plan = validated(project, preflight(project, suites, screen.say), screen.detail)
    if set(suites) != {"ami"}:  # which needs no example, and releases nothing
        night.rows = {line.name: new_row(night, project, line) for line in project.settings.more_examples}
    for row in night.rows.values():
        with row.step("preflight"):
            row.project = read_project(row.request)
            row.places = row.project.places
            clear_verdict(row.places)
            clear_records(row.places)
            row.plan = validated(row.project, row_plan(row.project, plan, suites, screen.say), screen.detail)
    return project, plan


def _test(example: Night, screen: Screen) -> None:
    project, plan, built = example.subject
    with example.step("baseline"):
        built = example.built = with_last_configuration(project, plan, built)
        built = example.built = find_baseline(example.request, project, plan, built, screen)
    with example.step("suites"):
        screen.step("suites", "launching the hosts")
        example.tested = run_suites(example.request, project, plan, built, screen)
        example.tested.require_verdict()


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
    for example in night.examples:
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
        night.kept = what_is_kept(night)
        for example in night.examples if night.is_releasable else ():
            with night.only_warning("the repository's baseline is not updated"):
                update_own_baseline(example, screen.say)
        with night.only_warning("earlier nights are not all deleted"):
            delete_earlier(night, screen.detail)
