"""The step `keep`: make a good night the last good one, and delete what no later night needs."""

from __future__ import annotations

from dataclasses import dataclass

from nomad_testkit.amis.keep import NightlyAmis, last_good
from nomad_testkit.baseline.record import write_record
from nomad_testkit.events import Progress
from nomad_testkit.nightly.baselines import Stored, own_file, subject_of
from nomad_testkit.nightly.build import Built
from nomad_testkit.nightly.configurations import Configurations
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.verdict import Verdict


@dataclass(frozen=True)
class Kept:
    """What became of tonight's AMIs or configuration."""

    outcome: str
    """In words, for the verdict."""


def keep(project: Project, built: Built, verdict: Verdict, commit: str, progress: Progress) -> Kept:
    """Keep the last good night and tonight's AMIs; given AMIs are not kept. Raise TestkitError."""
    if verdict.is_good:
        _keep_record(project, built, verdict, commit, progress)
    if built.configuration:
        return _keep_configuration(project, built, verdict)
    if built.new:
        return _keep_amis(project, built, verdict, progress)
    return Kept(", ".join(built.amis.values()))


def _keep_record(project: Project, built: Built, verdict: Verdict, commit: str, progress: Progress) -> None:
    record = verdict.news.record
    if record is None:
        return
    if built.new or built.configuration:
        Stored.of(project).write(record, subject_of(built.amis, built.configuration), commit)
    # Only for a difference: facts that are seen at times would change the repository's file every night.
    comparison = verdict.news.comparison
    file = own_file(project)
    if file and (not file.exists() or comparison.differences or comparison.is_of_another_cluster):
        write_record(record, file)
        progress(f"wrote the baseline {file}; review and commit it")


def _keep_configuration(project: Project, built: Built, verdict: Verdict) -> Kept:
    assert built.configuration is not None
    configurations = Configurations.of(project.name, project.settings.target)
    if verdict.is_good:
        configurations.mark_good(built.configuration)
    configurations.prune()
    if verdict.is_good:
        return Kept(f"tonight's configuration is the last good one of {project.name!r}")
    return Kept("tonight's configuration is not kept" + (", since only some tests ran" if verdict.passed else ""))


def _keep_amis(project: Project, built: Built, verdict: Verdict, progress: Progress) -> Kept:
    store = NightlyAmis.of(project.settings, project.name, progress)
    needed = set(built.start.amis.values()) if built.start.is_given else set()
    if verdict.is_good:
        store.mark_good(*built.new)
        Configurations.of(project.name, project.settings.target).forget()  # from before the project had a template
    else:
        needed |= {ami.ami_id for ami in last_good(built.earlier)}
    for ami in built.earlier:
        if ami.ami_id not in needed:
            store.delete(ami)

    is_set = len(built.new) > 1
    subject = " and ".join(f"{ami.ami_id} ({ami.role})" if ami.role else ami.ami_id for ami in built.new)
    subject += " are" if is_set else " is"
    if verdict.is_good:
        return Kept(f"{subject} the last good {'AMIs' if is_set else 'AMI'} of {project.name!r}")
    return Kept(f"{subject} kept until the next night" + (", since only some tests ran" if verdict.passed else ""))
