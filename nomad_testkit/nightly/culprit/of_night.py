"""Decide what a red night is compared with, and give its trials the night's options."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from nomad_testkit.baseline.record import read_record
from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.nightly.culprit.hunks import Hunks
from nomad_testkit.nightly.culprit.inquiry import Inquiry
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.of_hunks import HunkSearch
from nomad_testkit.nightly.culprit.quick_trials import QuickTrials
from nomad_testkit.nightly.culprit.repository import changes_since, traced
from nomad_testkit.nightly.culprit.session import workspace
from nomad_testkit.nightly.culprit.sizes import smallest
from nomad_testkit.nightly.culprit.symptom import Gate, symptoms
from nomad_testkit.nightly.culprit.trials import Trials, Versions
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.revisions.build import Built
from nomad_testkit.nightly.session.suites import start_options, trial_options
from nomad_testkit.redaction import redact
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.words import format_duration
from nomad_testkit.results.result import STEP
from nomad_testkit.targets.embedded.imported import imported_image
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline

DEFAULT_SECONDS = 600.0


def investigate(
    request: Request,
    project: Project,
    plan: Plan,
    built: Built,
    report: RunReport,
    screen: Screen,
) -> Investigation | None:
    """Search for the cause of a red night. Return None if that is turned off, or if there is nothing to compare with.

    Only KeyboardInterrupt is raised; other trouble is a result.
    """
    is_embedded = project.settings.target == EmbeddedTarget.name
    seconds = request.culprit_seconds
    if seconds is None:
        seconds = DEFAULT_SECONDS if is_embedded else 0.0
    gate = Gate(built.remembered.results if built.remembered else (), project.acceptances)
    failures = [*gate.failures(*report.tests), *gate.unaccepted(built.results)]
    failures = [one for one in failures if one.kind != STEP]  # no change has caused those
    if not (seconds and built.start and failures):
        return None
    start = "the last good night" if request.base is None else "the base"
    repository = partial(changes_since, built.commit, Path.cwd(), artifacts=project.places.artifacts, start=start)
    versions = _versions(request, project, built)
    if versions is None:
        sentence = f"No culprit is searched: {start} has no counterpart to what was tested."
        return Investigation("inconclusive", sentence, tuple(repository()))

    why_no_mixes = ""
    if not versions.new:
        why_no_mixes = "there is no AMI to search"
    elif not is_embedded:
        why_no_mixes = (
            f"AMIs on AWS cannot be mixed, but `nomad-testkit ami diff {_first_pair(versions)}` compares them"
        )
    elif unstored := [ami for ami in (*versions.old.values(), *versions.new.values()) if not imported_image(ami)]:
        why_no_mixes = f"{unstored[0]} cannot be mixed, since it was not built or imported on this machine"
    screen.failures(project.row, failures)  # those that no test has shown must not wait for the search
    screen.step("culprit", f"searching for the culprit, for at most {format_duration(seconds)}")
    try:
        with workspace(project.settings.target, screen.detail) as space:
            options = [*trial_options(request, plan), *start_options(built.start)]
            if built.baseline:
                options.append(f"--nomad-baseline={built.baseline}")
            trials = Trials(space, versions, options, project.settings.timeout, Deadline.after(seconds), gate)
            of_hunks = _hunk_search(project, plan, built, trials) if is_embedded else None
            tonight = read_record(project.places.baseline) if project.places.baseline.exists() else None
            if of_hunks and (found := QuickTrials(of_hunks, built, tonight, project.recipes).investigate(failures)):
                return found
            if not symptoms(report, gate):
                return None
            size = smallest(plan.example, project.settings)
            found = Inquiry(trials, report, size, why_no_mixes, repository, of_hunks).run()
            return traced(found, built.commit, Path.cwd())
    except (TestkitError, OSError) as error:
        return Investigation("inconclusive", redact(f"No culprit is proven: the search failed: {headline(error)}"))


def _hunk_search(project: Project, plan: Plan, built: Built, trials: Trials) -> HunkSearch | None:
    if not (built.start.example and built.copy and plan.example):
        return None
    hunks = Hunks.between(built.start.example, plan.example.folder, built.copy)
    if hunks is None or not hunks.every:
        return None
    return HunkSearch(hunks, trials, project.settings, built.commit)


def _versions(request: Request, project: Project, built: Built) -> Versions | None:
    start = built.start
    earlier, new = "the given" if start.is_given else "the last good", "tonight's"
    if request.base is not None:
        earlier, new = "the base's", "the branch's"
    if not built.amis:
        if start.example is None or project.overrides_example:
            return None
        return Versions({}, {}, f"{earlier} configuration", f"{new} configuration", start.example)
    # One AMI for all hosts may have become a set.
    amis = start.amis or built.amis  # only the configuration may have changed
    old = {role: amis.get(role) or amis.get("", "") for role in built.amis}
    if not all(old.values()):
        return None
    noun = "AMI" if len(old) == 1 else "set of AMIs"
    return Versions(old, built.amis, f"{'the old' if start.is_given else earlier} {noun}", f"{new} {noun}")


def _first_pair(versions: Versions) -> str:
    role = next(iter(versions.new))
    return f"{versions.old[role]} {versions.new[role]}"
