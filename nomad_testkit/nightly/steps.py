"""The steps of a night, in their order."""

from __future__ import annotations

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.baselines import find_baseline
from nomad_testkit.nightly.build import build, discarded_on_error
from nomad_testkit.nightly.culprit import investigate
from nomad_testkit.nightly.keep import keep
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.outputs import clear_outputs, write_files, write_outputs
from nomad_testkit.nightly.preflight import preflight
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.suites import run_suites
from nomad_testkit.nightly.verdict import judge


def run_night(request: Request, progress: Progress) -> Night:
    """Run a night and write its outputs, however it ends. An error or Ctrl-C ends it, and is recorded in its step."""
    night = Night(Places.without_settings(request))
    try:
        _run_steps(night, request, progress)
    except (TestkitError, KeyboardInterrupt):
        if not night.failed_steps:  # it came between two steps
            raise
    finally:
        with deferred(progress):
            write_outputs(night, progress)
    return night


def _run_steps(night: Night, request: Request, progress: Progress) -> None:
    with night.step("preflight"):
        try:
            project = night.project = read_project(request)
            night.places = project.places
        finally:
            clear_outputs(night.places)
        plan = night.plan = preflight(project, request.suites, progress)

    with night.step("build"):
        built = night.built = build(project, plan, progress)

    if "compare" in plan.suites:
        with night.step("baseline"), discarded_on_error(project, built, progress):
            built = night.built = find_baseline(request, project, plan, built, progress)

    with night.step("suites"), discarded_on_error(project, built, progress):
        tested = night.tested = run_suites(request, project, plan, built, progress)
        report = tested.require_verdict()

    with night.step("verdict") as step:
        verdict = night.verdict = judge(request, project, plan, built, report)
        step.error = verdict.objection

    if report.outcome == "failed" and built.start:
        # The search takes minutes, and a CI job that is killed meanwhile should have its verdict.
        write_files(night)
        with night.step("culprit"):
            night.investigation = investigate(request, project, plan, built, report, progress)

    with night.step("keep"):
        night.kept = keep(project, built, verdict, report.origin.commit, progress)
