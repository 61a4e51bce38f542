"""The start of a night: what the user has named, or else the last good night, from the store or from git."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Literal

from nomad_testkit.amis.keep import NightlyAmi, last_good
from nomad_testkit.baseline.record_files import read_file, read_record
from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.files.git import git
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.revisions.configurations import Configurations, parts_of
from nomad_testkit.nightly.revisions.revision import Baseline, Revision, subject_of
from nomad_testkit.nightly.revisions.secret_amis import without_withheld_amis
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.nightly.revisions.suite_record import from_text, inputs_in, suites_in
from nomad_testkit.provision.terraform.stored import Inputs, project_top
from nomad_testkit.redaction import redact
from nomad_testkit.results.result import FAILED, STEP, Result

_NO_COMMIT, _DIRTY = "none", "-dirty"


def last_good_night(night: Night, example: ExampleRun, store: Store) -> Revision:
    """Return what an example starts from. Raise TestkitError."""
    project, plan = example.planned
    amis, is_given = _old_amis(night.first, example, store)
    # Without old AMIs, tonight's may be the last good ones themselves, with a changed configuration.
    deployed = amis or example.candidate.amis
    tagged = store.tagged(deployed.values(), example.name)
    if not is_given and _is_new_example(example, tagged, store):
        return Revision()

    configurations, folder = store.configurations(example.name), project.settings.from_example
    stored, subject = None, subject_of(deployed)
    passed = [ami for ami in tagged if ami.passed]
    if folder:
        subject = subject_of(amis, folder)
    elif not deployed:
        stored = configurations.last_good()
        subject = subject_of({}, stored)
    elif passed:
        stored = configurations.of_amis(deployed.values())
    file = store.records(example.name).find(subject)
    commit = next((ami.commit for ami in passed if ami.commit and not folder), "")
    if file and not commit:  # no AMI has it in its tags
        commit = str(read_file(file).get("commit", ""))

    notes, gaps = list[str](), list[Result]()
    if example.candidate.configuration and plan.example and not folder:
        if stored:
            folder, notes = configurations.deployable(stored, plan.example.folder, night.scratch())
        elif passed:
            try:
                folder, notes = _from_git(example, commit, passed, configurations, night.scratch())
            except TestkitError as error:
                notes, gaps = _without(commit, error, is_expected=any(ami.commit for ami in passed))
    origin: Literal["given", "last good"] = "given" if is_given else "last good"
    start = Revision(amis, folder, origin, commit, subject, baseline=_baseline(file, tagged), gaps=gaps, notes=notes)
    return start if is_given else without_withheld_amis(start)


def _old_amis(first: ExampleRun, example: ExampleRun, store: Store) -> tuple[Mapping[str, str], bool]:
    """Return the AMIs to start from, and whether the user has named the start."""
    settings = first.planned[0].settings
    amis = {"": settings.from_ami} if settings.from_ami else settings.from_amis
    is_given = bool(amis or settings.from_example)
    if not is_given:
        good = {ami.role: ami.ami_id for ami in last_good(store.earlier)}
        amis = {} if good == first.candidate.amis else good
    if example is first:
        return amis, is_given
    amis = example.candidate.counterparts(amis)
    return amis, is_given and bool(amis)


def _is_new_example(example: ExampleRun, tagged: Sequence[NightlyAmi], store: Store) -> bool:
    """Return whether the night of some AMIs has stored results, but none for a further example."""
    if not example.name or any(ami.results for ami in tagged):
        return False
    nights = {ami.set_id or ami.ami_id for ami in tagged}
    return any(ami.results for ami in store.earlier if (ami.set_id or ami.ami_id) in nights)


def _baseline(file: Path | None, tagged: Sequence[NightlyAmi]) -> Baseline:
    """The tags have the results of the suites too, for a runner that has kept nothing else."""
    in_state = suites_in(read_record(file)) if file else None
    return Baseline(file, in_state or next((from_text(ami.results) for ami in tagged if ami.results), None))


def _from_git(
    example: ExampleRun, commit: str, passed: Sequence[NightlyAmi], configurations: Configurations, scratch: Path
) -> tuple[Path, list[str]]:
    (project, plan), copy = example.planned, example.candidate.configuration
    assert plan.example is not None
    assert copy is not None
    if not re.fullmatch("[0-9a-f]{7,64}", commit):
        raise TestkitError("its night had uncommitted changes" if _DIRTY in commit else "no commit is known")
    in_tags = next((inputs_in(ami.results) for ami in passed if ami.commit), None)
    inputs = in_tags or Inputs.of(plan.example.folder, project.settings)
    return configurations.from_git(commit, inputs, plan.example.folder, copy, scratch)


def _without(commit: str, error: TestkitError, *, is_expected: bool) -> tuple[list[str], list[Result]]:
    """Return the note or the failure for a configuration that is missing."""
    why = redact(headline(error).rpartition("fatal: ")[2])
    cause = f"the upgrade is not tested, since the last good configuration is neither stored here nor in git: {why}"
    if not is_expected:  # the night of an earlier release
        return [cause], []
    remedy = "Fetch the whole history, as with fetch-depth: 0 or GIT_DEPTH: 0."
    value = f"the commit {commit} is missing"
    if commit.endswith((_NO_COMMIT, _DIRTY)):
        remedy, value = "Run nights on a commit, or keep the state directory.", "it is in no commit"
    return [], [Result(STEP, "the earlier configuration", FAILED, cause, remedy, (value,))]


def commit_of(directory: Path, inputs: Inputs) -> str:
    """Return the commit of a configuration, with a mark if git does not have it as it is."""
    top = project_top(directory)
    try:
        paths = [f":(literal){part}" for part in parts_of(top, inputs)]
        is_dirty = git(top, "status", "--porcelain", "--untracked-files=no", "--", *paths)
        return git(top, "rev-parse", "HEAD").strip() + (_DIRTY if is_dirty else "")
    except TestkitError:
        return _NO_COMMIT
