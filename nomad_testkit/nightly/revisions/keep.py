"""The step `keep`: make a good night the last good one, and delete what no later night needs.

A night's records and its configuration are stored first, under names that nothing refers to yet. One write then commits
all of it: the tag on its last AMI or, without AMIs, the pointer to its configuration.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from nomad_testkit.amis.keep import NightlyAmi, NightlyAmis, last_good
from nomad_testkit.baseline.record import THE_AMI, Record, read_record, write_record
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import private_folder
from nomad_testkit.files.state import state_path
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.revisions.baselines import Stored, own_file, subject_of
from nomad_testkit.nightly.revisions.configurations import stored_name
from nomad_testkit.nightly.revisions.last_configuration import commit_of
from nomad_testkit.nightly.revisions.suite_record import as_text, suite_record, with_suites
from nomad_testkit.provision.terraform.stored import Inputs


@contextmanager
def locked_name(request: Request, project: Project, progress: Progress) -> Iterator[None]:
    """Wait until no other night or review of a name runs on this machine. Raise TestkitError."""
    settings, name = project.settings, request.night_name()
    lock = FileLock(state_path() / "nights" / f"{stored_name(name, settings.target)}.lock")
    only_reads = request.may_release and bool(settings.ami or settings.amis)
    try:
        private_folder(lock.path.parent)
        if not lock.try_acquire(shared=only_reads):
            progress(f"another night of {name!r} is running; waiting for it to finish")
            lock.acquire(f"the other night of {name!r}", shared=only_reads)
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


def commit_night(night: Night, progress: Progress) -> None:
    """Make tonight the last good night, unless its AMIs were given. After a TestkitError the old one stays."""
    project, _, built = night.subject
    rows = {name: _store(row, {}) for name, row in night.rows.items()}
    text, commit = _store(night, rows)
    # Each example has its own pointer. All have passed, so each is sound even if the next one is never written.
    for its_project, _, its_built in (one.subject for one in reversed(night.examples)):
        if its_built.configuration:
            its_project.configurations.mark_good(its_built.configuration)
    if built.new:
        store = NightlyAmis.of(project.settings, project.name, progress)
        if commit:
            store.note_commit(built.new[0], commit)
        if not store.attach(built.new[0], text):
            progress("the results do not fit into the AMI's tags, so a runner without state will test it again")
        # The lock does not reach other machines that use the account.
        if newer := _ids(last_good(store.every())) - _ids(last_good(built.earlier)):
            raise TestkitError(
                f"another night of {project.name!r} has passed meanwhile, with {min(newer)}; run this one again"
            )
        store.mark_good(*built.new)


def _store(example: Night, rows: Mapping[str, tuple[str, str]]) -> tuple[str, str]:
    """Store the record of one example; return its text for the AMI's tags, and the commit of its configuration."""
    (project, _, built), (report, verdict) = example.subject, example.judged
    suites = suite_record(report, verdict.remembered)
    record = complete_record(project, suites)
    if record and (built.new or built.configuration):
        Stored.of(project).write(record, subject_of(built.amis, built.configuration), report.origin.commit)
    inputs = Inputs.read(built.copy) if built.copy and built.new else None
    return as_text(suites, inputs, rows), commit_of(Path(str(project.settings.example)), inputs) if inputs else ""


def update_own_baseline(example: Night, progress: Progress) -> None:
    """Write a good night's record to the repository's file. Raise TestkitError."""
    (project, _, _), (_, verdict) = example.subject, example.judged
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


def delete_earlier(night: Night, progress: Progress) -> None:
    """Delete all but the last good night, tonight's AMIs, and tonight's inputs. Raise TestkitError and OSError."""
    project, _, built = night.subject
    settings, store = project.settings, NightlyAmis.of(project.settings, project.name, progress)
    needed = {settings.from_ami, *settings.from_amis.values()}
    needed |= {text for one in night.examples for text in one.subject[0].settings.var.values()}
    if built.new and not night.is_releasable:
        needed |= _ids(last_good(built.earlier)) | _ids(last_good(store.every()))
    for example in night.examples:
        _prune(example, needed, is_good=night.is_releasable)
    if night.is_releasable and (built.new or built.configuration):
        for folder in project.storage_of_rows.glob("*"):
            if folder.name not in night.rows:
                shutil.rmtree(folder)
    for ami in built.earlier if built.new else ():
        if ami.ami_id not in needed:
            store.delete(ami)


def _prune(example: Night, needed: Collection[str | None], *, is_good: bool) -> None:
    """Delete the records and copies of one example, but for those of the `needed` AMIs."""
    project, _, built = example.subject
    configurations, given = project.configurations, project.settings.from_example
    if not (built.new or built.configuration):
        if built.copy:
            configurations.discard(built.copy)
        return
    if is_good:
        Stored.of(project).prune(subject_of(built.amis, built.configuration), project.places.inputs)
    if built.configuration:
        configurations.prune(given)
        return
    if is_good and not given:
        configurations.forget()  # from before the project had a template
    kept = [configurations.of_amis([ami.ami_id]) for ami in built.earlier if ami.ami_id in needed]
    configurations.prune(given, built.copy if is_good else None, *kept)


def _ids(amis: Iterable[NightlyAmi]) -> set[str]:
    return {ami.ami_id for ami in amis}
