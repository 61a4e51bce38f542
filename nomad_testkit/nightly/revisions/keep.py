"""The step `keep`: make a good night the last good one, and delete what no later night needs.

A night's records and its configuration are stored first, under names that nothing refers to yet. One write then commits
all of it: the tag on its last AMI or, without AMIs, the pointer to its configuration.
"""

import shutil
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from nomad_testkit.amis.keep import NightlyAmi, last_good
from nomad_testkit.baseline.record import THE_AMI, Record
from nomad_testkit.baseline.record_files import read_record, write_record
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.output.caveats import caveats_of, key_of
from nomad_testkit.nightly.revisions.last_good import commit_of
from nomad_testkit.nightly.revisions.store import Store, committed_baseline
from nomad_testkit.nightly.revisions.suite_record import as_text, suite_record, with_suites
from nomad_testkit.provision.terraform.stored import Inputs


def commit_night(night: Night, store: Store, progress: Progress) -> None:
    """Make tonight the last good night, unless its AMIs were given. After a TestkitError the old one stays."""
    rows = {row.name: _store(row, store, {}) for row in night.rows}
    text, commit = _store(night.first, store, rows)
    # Each example has its own pointer. All have passed, so each is sound even if the next one is never written.
    for example in reversed(night.examples):
        if example.candidate.configuration and not example.candidate.amis:
            store.configurations(example.name).mark_good(example.candidate.configuration)
    if built := night.first.candidate.built:
        if commit:
            store.amis.note_commit(built[0], commit)
        if not store.amis.attach(built[0], text):
            progress("the results do not fit into the AMI's tags, so a runner without state will test it again")
        # The lock does not reach other machines that use the account.
        if newer := _good_ids(store.amis.every()) - _good_ids(store.earlier):
            raise TestkitError(
                f"another night of {store.name!r} has passed meanwhile, with {min(newer)}; run this one again"
            )
        store.amis.mark_good(*built)


def records_of(example: ExampleRun) -> tuple[Record, Record | None]:
    """Return what the suites have shown, and the cluster's record with that added, if it has one."""
    report, verdict = example.judged
    suites, file = suite_record(report, verdict.remembered), example.places.baseline
    suites = replace(suites, caveats=list(map(key_of, caveats_of(example, report))))
    return suites, with_suites(read_record(file), suites) if file.exists() else None


def _store(example: ExampleRun, store: Store, rows: Mapping[str, tuple[str, str]]) -> tuple[str, str]:
    """Store the record of one example; return its text for the AMI's tags, and the commit of its configuration."""
    (project, _), (report, _), candidate = example.planned, example.judged, example.candidate
    suites, record = records_of(example)
    if record:
        write_record(record, example.places.baseline)
    if record and candidate.is_new:
        store.records(example.name).write(record, candidate.subject, report.origin.commit)
    inputs = Inputs.read(candidate.configuration) if candidate.configuration and candidate.built else None
    return as_text(suites, inputs, rows), commit_of(Path(str(project.settings.example)), inputs) if inputs else ""


def update_own_baseline(example: ExampleRun, progress: Progress) -> bool:
    """Write a good night's record to the repository's file, and return whether it has. Raise TestkitError."""
    (project, _), (_, verdict) = example.planned, example.judged
    file = committed_baseline(project.settings)
    if not (file and project.places.baseline.exists()):
        return False
    record = read_record(project.places.baseline)
    # Only for a difference: facts that are seen at times would change the file every night.
    differs = any(not fields["group"].startswith(THE_AMI) for one in verdict.results for fields in one.differences)
    if not differs and file.exists() and _outline(read_record(file)) == _outline(record):
        return False
    write_record(record, file)
    progress(f"wrote the baseline {file}; review and commit it")
    return True


def _outline(record: Record) -> tuple[object, ...]:
    return record.results, record.views.keys(), record.identities


def delete_earlier(night: Night, store: Store) -> None:
    """Delete all but the last good night, tonight's AMIs, and tonight's inputs. Raise TestkitError and OSError."""
    settings, candidate = night.first.planned[0].settings, night.first.candidate
    needed = {settings.from_ami, *settings.from_amis.values()}
    needed |= {text for one in night.examples for text in one.planned[0].settings.var.values()}
    if candidate.built and not night.is_releasable:
        needed |= _good_ids(store.earlier) | _good_ids(store.amis.every())
    for example in night.examples:
        _prune(example, store, needed, is_good=night.is_releasable)
    if night.is_releasable and candidate.is_new:
        store.lost_night.unlink(missing_ok=True)
        for folder in store.rows.glob("*"):
            if all(row.name != folder.name for row in night.rows):
                shutil.rmtree(folder)
    for ami in store.earlier if candidate.built else ():
        if ami.ami_id not in needed:
            store.amis.delete(ami)


def _prune(example: ExampleRun, store: Store, needed: Collection[str | None], *, is_good: bool) -> None:
    """Delete the records and copies of one example, but for those of the `needed` AMIs."""
    candidate, given = example.candidate, example.planned[0].settings.from_example
    configurations = store.configurations(example.name)
    if not candidate.is_new:
        store.discard(candidate, example.name)
        return
    if is_good:
        store.records(example.name).prune(candidate.subject, example.places.inputs)
    if not candidate.amis:
        configurations.prune(given)
        return
    if is_good and not given:
        configurations.forget()  # from before the project had a template
    kept = [configurations.of_amis([ami.ami_id]) for ami in store.earlier if ami.ami_id in needed]
    configurations.prune(given, candidate.configuration if is_good else None, *kept)


def _good_ids(amis: Sequence[NightlyAmi]) -> set[str]:
    return {ami.ami_id for ami in last_good(amis)}
