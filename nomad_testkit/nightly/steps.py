"""The steps of a night, in their order."""

from __future__ import annotations

from contextlib import ExitStack

from nomad_testkit.errors import TestkitError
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
from nomad_testkit.nightly.preflight import preflight
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.suite_record import suite_record
from nomad_testkit.nightly.suites import run_suites
from nomad_testkit.nightly.verdict import judge_night, why_no_rollout
from nomad_testkit.results.acceptances import EVERY_LOSS_WARNING


def run_night(request: Request, progress: Progress) -> Night:
    """Run a night and write its outputs, however it ends. An error or Ctrl-C ends it, and is recorded in its step."""
    night = Night(Places.without_settings(request))
    with ExitStack() as lock:
        try:
            _run_steps(night, request, lock, progress)
        except (TestkitError, KeyboardInterrupt):
            if not (night.failed_steps or night.kept):  # it came between two steps
                raise
        finally:
            with night.only_warning("while the verdict was written"), deferred(progress):
                if not night.is_waiting:
                    write_outputs(night, progress)
    return night


def _run_steps(night: Night, request: Request, lock: ExitStack, progress: Progress) -> None:
    def waiting(line: str) -> None:
        night.is_waiting = True
        progress(line)

    with night.step("preflight"):
        try:
            project = night.project = read_project(request)
            night.places = project.places
            lock.enter_context(locked_name(project, waiting))
            night.is_waiting = False
        finally:
            if not night.is_waiting:
                clear_verdict(night.places)
        clear_records(night.places)
        if project.settings.accept_losses:
            night.warnings.append(EVERY_LOSS_WARNING)
        plan = night.plan = preflight(project, request.suites, progress)
    with night.step("build"):
        built = night.built = build(project, plan, progress)
        with discarded_on_error(project, built, progress):
            built = night.built = with_copy(project, plan, built)
    with night.step("baseline"), discarded_on_error(project, built, progress):
        built = night.built = with_last_configuration(project, plan, built)
        built = night.built = find_baseline(request, project, plan, built, progress)
    with night.step("suites"), discarded_on_error(project, built, progress):
        tested = night.tested = run_suites(request, project, plan, built, progress)
        report = tested.require_verdict()
    with night.step("verdict"):
        note_versions(project, plan, built)
        built = night.built = with_differences(project, plan, built, progress)
        verdict = night.verdict = judge_night(project, plan, built, report)
        night.no_rollout = why_no_rollout(request, project, plan, built, report)
        night.is_history_lost = bool(night.no_rollout) and request.expect_last_good and not built.start
    if not verdict.passed and built.start:
        # The search takes minutes, and a CI job that is killed meanwhile should have its verdict.
        write_files(night)
        with night.step("culprit"):
            night.investigation = investigate(request, project, plan, built, report, progress)
    with deferred(progress, "the verdict is being stored"), night.step("keep"):
        if verdict.is_releasable:
            commit_night(project, built, suite_record(report, verdict.remembered), report.origin.commit, progress)
        night.kept = what_is_kept(project, built, verdict)
        if verdict.is_releasable:
            with night.only_warning("the repository's baseline is not updated"):
                update_own_baseline(project, verdict, progress)
        with night.only_warning("earlier nights are not all deleted"):
            delete_earlier(project, built, verdict, progress)
