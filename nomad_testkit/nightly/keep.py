"""The step `keep`: make a good night the last good one, and delete what no later night needs.

A night's records and its configuration are stored first, under names that nothing refers to yet. One write then commits
all of it: the tag on its last AMI or, without AMIs, the pointer to its configuration.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.amis.keep import NightlyAmi, NightlyAmis, last_good
from nomad_testkit.baseline.record import THE_AMI, Record, read_record, write_record
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import private_folder
from nomad_testkit.files.state import state_path
from nomad_testkit.nightly.baselines import Stored, own_file, subject_of
from nomad_testkit.nightly.build import Built
from nomad_testkit.nightly.configurations import Configurations, stored_name
from nomad_testkit.nightly.last_configuration import commit_of
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.suite_record import as_text, with_suites
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.results.verdict import Verdict


@dataclass(frozen=True)
class Kept:
    """What became of tonight's AMIs or configuration."""

    outcome: str
    """In words, for the verdict."""


@contextmanager
def locked_name(project: Project, progress: Progress) -> Iterator[None]:
    """Wait until no other night of a name runs on this machine. Raise TestkitError."""
    settings = project.settings
    lock = FileLock(state_path() / "nights" / f"{stored_name(project.name, settings.target)}.lock")
    only_reads = bool(settings.ami or settings.amis)
    try:
        private_folder(lock.path.parent)
        if not lock.try_acquire(shared=only_reads):
            progress(f"another night of {project.name!r} is running; waiting for it to finish")
            lock.acquire(f"the other night of {project.name!r}", shared=only_reads)
    except OSError as error:
        raise TestkitError(f"{lock.path} cannot be locked: {error.strerror}") from error
    try:
        yield
    finally:
        lock.release()


def complete_record(project: Project, suites: Record) -> Record | None:
    """Add the suites to the record of tonight's cluster; None if it was not observed. Raise TestkitError."""
    file = project.places.baseline
    if not file.exists():
        return None
    record = with_suites(read_record(file), suites)
    write_record(record, file)
    return record


def commit_night(project: Project, built: Built, suites: Record, git_commit: str, progress: Progress) -> None:
    """Make tonight the last good night, unless its AMIs were given. After a TestkitError the old one stays."""
    record = complete_record(project, suites)
    if record and (built.new or built.configuration):
        Stored.of(project).write(record, subject_of(built.amis, built.configuration), git_commit)
    if built.configuration:
        Configurations.of(project.name, project.settings.target).mark_good(built.configuration)
    elif built.new:
        store = NightlyAmis.of(project.settings, project.name, progress)
        inputs = Inputs.read(built.copy) if built.copy else None
        if inputs:
            store.note_commit(built.new[0], commit_of(Path(str(project.settings.example)), inputs))
        if not store.attach(built.new[0], as_text(suites, inputs)):
            progress("the results do not fit into the AMI's tags, so a runner without state will test it again")
        # The lock does not reach other machines that use the account.
        if newer := _ids(last_good(store.every())) - _ids(last_good(built.earlier)):
            raise TestkitError(
                f"another night of {project.name!r} has passed meanwhile, with {min(newer)}; run this one again"
            )
        store.mark_good(*built.new)


def update_own_baseline(project: Project, verdict: Verdict, progress: Progress) -> None:
    """Write a good night's record to the repository's file. Raise TestkitError."""
    file = own_file(project)
    if not (file and project.places.baseline.exists()):
        return
    record = read_record(project.places.baseline)
    # Only for a difference: facts that are seen at times would change the file every night.
    differs = any(not fields["group"].startswith(THE_AMI) for one in verdict.results for fields in one.differences)
    earlier = read_record(file) if file.exists() else None
    if differs or earlier is None or (earlier.results, earlier.views.keys()) != (record.results, record.views.keys()):
        write_record(record, file)
        progress(f"wrote the baseline {file}; review and commit it")


def delete_earlier(project: Project, built: Built, verdict: Verdict, progress: Progress) -> None:
    """Delete all but the last good night, tonight's AMIs, and tonight's inputs. Raise TestkitError and OSError."""
    settings = project.settings
    configurations = Configurations.of(project.name, settings.target)
    if not (built.new or built.configuration):
        if built.copy:
            configurations.discard(built.copy)
        return
    if verdict.is_releasable:
        Stored.of(project).prune(subject_of(built.amis, built.configuration), project.places.inputs)
    if built.configuration:
        configurations.prune(settings.from_example)
        return
    needed = {settings.from_ami, *settings.from_amis.values(), *settings.var.values()}
    store = NightlyAmis.of(settings, project.name, progress)
    if not verdict.is_releasable:
        needed |= _ids(last_good(built.earlier)) | _ids(last_good(store.every()))
    elif not settings.from_example:
        configurations.forget()  # from before the project had a template
    kept = [configurations.of_amis([ami.ami_id]) for ami in built.earlier if ami.ami_id in needed]
    configurations.prune(settings.from_example, built.copy if verdict.is_releasable else None, *kept)
    for ami in built.earlier:
        if ami.ami_id not in needed:
            store.delete(ami)


def what_is_kept(project: Project, built: Built, verdict: Verdict) -> Kept:
    """Describe what becomes of tonight's AMIs or configuration."""
    why = ", since only some tests ran" if verdict.passed else ""
    if built.configuration and verdict.is_releasable:
        return Kept(f"tonight's configuration is the last good one of {project.name!r}")
    if built.configuration:
        return Kept(f"tonight's configuration is not kept{why}")
    if not built.new:
        return Kept(", ".join(built.amis.values()))
    names = " and ".join(f"{ami.ami_id} ({ami.role})" if ami.role else ami.ami_id for ami in built.new)
    verb, noun = ("are", "AMIs") if len(built.new) > 1 else ("is", "AMI")
    if verdict.is_releasable:
        return Kept(f"{names} {verb} the last good {noun} of {project.name!r}")
    return Kept(f"{names} {verb} kept until the next night{why}")


def _ids(amis: Iterable[NightlyAmi]) -> set[str]:
    return {ami.ami_id for ami in amis}
