"""Keep a night's Terraform configuration with its AMIs, and find that of the last good ones: stored, or else in git."""

from __future__ import annotations

import re
import secrets
from dataclasses import replace
from pathlib import Path

from nomad_testkit.baseline.record import CONFIGURATION, read_file, read_record
from nomad_testkit.baseline.views.resources import VERSIONS
from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.files.git.command import answer, git, repository_of
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.revisions.baselines import Stored, subject_of
from nomad_testkit.nightly.revisions.build import Built
from nomad_testkit.nightly.revisions.configurations import copy_name, parts_of
from nomad_testkit.nightly.revisions.suite_record import inputs_in
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.stored import Inputs, project_top
from nomad_testkit.redaction import redact
from nomad_testkit.results.result import FAILED, STEP, Result

_NO_COMMIT, _DIRTY = "none", "-dirty"


def with_copy(project: Project, plan: Plan, built: Built) -> Built:
    """Return `built` with a copy of tonight's configuration, if it has AMIs and Terraform. Raise TestkitError."""
    if built.copy or project.overrides_example or not isinstance(plan.example, TerraformExample):
        return built
    name = copy_name(built.amis.values()) if built.new else secrets.token_hex(6)
    configurations = project.configurations
    return replace(built, copy=configurations.store(plan.example.folder, name, project.settings))


def with_last_configuration(project: Project, plan: Plan, built: Built) -> Built:
    """Return `built` with the configuration that its old AMIs have passed with. Raise TestkitError."""
    amis = built.start.amis or built.amis  # given AMIs may be the last good ones, with a changed configuration
    passed = [ami for ami in built.earlier if ami.ami_id in amis.values() and ami.passed]
    if built.start.example or not (built.copy and plan.example and passed):
        return built
    configurations, today = project.configurations, plan.example.folder
    subject = subject_of(amis, None)
    tagged = next((ami for ami in passed if ami.commit), None)
    commit = tagged.commit if tagged else _commit_in_record(project, subject)
    if stored := configurations.of_amis(amis.values()):
        folder, notes = configurations.deployable(stored, today)
    else:
        inputs = (tagged and inputs_in(tagged.results)) or Inputs.of(today, project.settings)
        try:
            if not re.fullmatch("[0-9a-f]{7,64}", commit):
                raise TestkitError("its night had uncommitted changes" if _DIRTY in commit else "no commit is known")
            folder, notes = configurations.from_git(commit, inputs, today, built.copy)
        except TestkitError as error:
            return _without(built, commit, error, today, is_expected=tagged is not None)
    start = replace(built.start, example=folder, subject=subject)
    return replace(built, start=start, commit=commit, notes=[*built.notes, *notes])


def _commit_in_record(project: Project, subject: str) -> str:
    """Release 0.6 has noted the commit only there."""
    file = Stored.of(project).find(subject)
    return str(read_file(file).get("commit", "")) if file else ""


def _without(built: Built, commit: str, error: TestkitError, today: Path, *, is_expected: bool) -> Built:
    why = redact(headline(error).rpartition("fatal: ")[2])
    cause = f"the upgrade is not tested, since the last good configuration is neither stored here nor in git: {why}"
    if not is_expected:  # the night of an earlier release
        return replace(built, notes=[*built.notes, cause])
    remedy, value = (
        "Fetch the whole history, as with fetch-depth: 0 or GIT_DEPTH: 0.",
        f"the commit {commit} is missing",
    )
    if commit.endswith((_NO_COMMIT, _DIRTY)):
        remedy, value = "Run nights on a commit, or keep the state directory.", "it is in no commit"
    if _has_no_history(today):  # the workflows of release 0.6 clone so, and they have to stay green
        unjudged = "Its plan was not judged, and the old AMIs were deployed with today's configuration."
        return replace(built, notes=[*built.notes, f"{cause.rstrip('.')}. {unjudged} {remedy}"])
    failure = Result(STEP, "the earlier configuration", FAILED, cause, remedy, (value,))
    return replace(built, results=[*built.results, failure])


def _has_no_history(directory: Path) -> bool:
    """Return whether a directory is in a shallow clone, or in one that git cannot read here."""
    top = repository_of(directory.resolve())
    return top is not None and answer(top, "rev-parse", "--is-shallow-repository") != "false"


def commit_of(directory: Path, inputs: Inputs) -> str:
    """Return the commit of a configuration, with a mark if git does not have it as it is."""
    top = project_top(directory)
    try:
        paths = [f":(literal){part}" for part in parts_of(top, inputs)]
        is_dirty = git(top, "status", "--porcelain", "--untracked-files=no", "--", *paths)
        return git(top, "rev-parse", "HEAD").strip() + (_DIRTY if is_dirty else "")
    except TestkitError:
        return _NO_COMMIT


def note_versions(project: Project, plan: Plan, built: Built) -> None:
    """Add the versions that tonight has deployed, or else validated, to its copy. Raise TestkitError."""
    versions = plan.versions
    if project.places.baseline.exists():
        for group in read_record(project.places.baseline).views.get(CONFIGURATION, {}).values():
            versions = {name: str(version) for name, version in group.sections[VERSIONS].items()}
    if built.copy:
        project.configurations.add_versions(built.copy, versions)
