"""Decide what a red night is compared with, and give its trials the night's options."""

from functools import partial
from pathlib import Path

from nomad_testkit.baseline.record_files import read_record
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
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.session.suites import session_request, start_options, trial_options
from nomad_testkit.redaction import redact
from nomad_testkit.report.words import format_duration
from nomad_testkit.results.result import STEP
from nomad_testkit.targets.embedded.imported import imported_image
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline

DEFAULT_SECONDS = 600.0


def investigate(example: ExampleRun, screen: Screen) -> Investigation | None:
    """Search for the cause of a red night. Return None if that is turned off, or if there is nothing to compare with.

    Only KeyboardInterrupt is raised; other trouble is a result.
    """
    (project, plan), request, start, report = example.planned, example.request, example.start, example.report
    is_embedded = project.settings.target == EmbeddedTarget.name
    seconds = request.culprit_seconds
    if seconds is None:
        seconds = DEFAULT_SECONDS if is_embedded else 0.0
    gate = Gate(start.baseline.results, example.acceptances)
    failures = [*gate.failures(*report.tests), *gate.unaccepted(example.results)]
    failures = [one for one in failures if one.kind != STEP]  # no change has caused those
    if not (seconds and start.exists and failures):
        return None
    earlier = "the base" if start.origin == "base" else "the last good night"
    repository = partial(changes_since, start.commit, Path.cwd(), artifacts=project.places.artifacts, start=earlier)
    versions = _versions(project, start, example.candidate)
    if versions is None:
        sentence = f"No culprit is searched: {earlier} has no counterpart to what was tested."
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
        with workspace(project.settings.target, screen.detail, session_request(example)) as space:
            options = [*trial_options(request, plan), *start_options(start, project.settings)]
            if start.baseline.file:
                options.append(f"--nomad-baseline={start.baseline.file}")
            trials = Trials(space, versions, options, project.settings.timeout, Deadline.after(seconds), gate)
            of_hunks = _hunk_search(example, trials) if is_embedded else None
            tonight = read_record(project.places.baseline) if project.places.baseline.exists() else None
            quick = QuickTrials(of_hunks, start, example.candidate, tonight, project.recipes) if of_hunks else None
            if quick and (found := quick.investigate(failures)):
                return found
            if not symptoms(report, gate):
                return None
            size = smallest(plan.example, project.settings)
            found = Inquiry(trials, report, size, why_no_mixes, repository, of_hunks).run()
            return traced(found, start.commit, Path.cwd())
    except (TestkitError, OSError) as error:
        return Investigation("inconclusive", redact(f"No culprit is proven: the search failed: {headline(error)}"))


def _hunk_search(example: ExampleRun, trials: Trials) -> HunkSearch | None:
    (project, plan), start, candidate = example.planned, example.start, example.candidate
    if not (start.configuration and candidate.configuration and plan.example):
        return None
    hunks = Hunks.between(start.configuration, plan.example.folder, candidate.configuration)
    if hunks is None or not hunks.every:
        return None
    return HunkSearch(hunks, trials, project.settings, start.commit)


def _versions(project: Project, start: Revision, candidate: Revision) -> Versions | None:
    if start.withheld:  # tonight's AMI has taken its place, and would be cleared
        return None
    earlier, new = f"the {start.origin}", "tonight's"
    if start.origin == "base":
        earlier, new = "the base's", "the branch's"
    if not candidate.amis:
        if start.configuration is None or project.overrides_example:
            return None
        return Versions({}, {}, f"{earlier} configuration", f"{new} configuration", start.configuration)
    # One AMI for all hosts may have become a set.
    amis = start.amis or candidate.amis  # only the configuration may have changed
    old = {role: amis.get(role) or amis.get("", "") for role in candidate.amis}
    if not all(old.values()):
        return None
    noun = "AMI" if len(old) == 1 else "set of AMIs"
    old_name = f"{'the old' if start.origin == 'given' else earlier} {noun}"
    return Versions(old, candidate.amis, old_name, f"{new} {noun}", old_commit=start.commit)


def _first_pair(versions: Versions) -> str:
    role = next(iter(versions.new))
    return f"{versions.old[role]} {versions.new[role]}"
