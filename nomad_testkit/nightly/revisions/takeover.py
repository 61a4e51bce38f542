"""Take over the nights that releases up to 0.10 have stored under the name of the project's directory.

Other repositories may have a directory of that name, so their commit has to prove whose nights they are. A night of
only a template has noted none, and is known by the verdict that it has left in the directory.
"""

import json
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.amis.keep import NightlyAmi, last_good
from nomad_testkit.baseline.record_files import read_file
from nomad_testkit.errors import TestkitError, os_errors_as
from nomad_testkit.events import Progress
from nomad_testkit.files.formats import UNREADABLE, read_facts
from nomad_testkit.files.git.command import Clone, repository_of
from nomad_testkit.files.git.fetch import with_fetched
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.name import directory_name
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.request import Places, of_reviews
from nomad_testkit.nightly.revisions.migration import migrate
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.provision.terraform.stored import NOTE, Inputs
from nomad_testkit.settings import Settings


def amis_of_last_verdict(places: Places) -> set[str]:
    """Return the AMIs that the last night in this directory has built and released."""
    with suppress(TestkitError, *UNREADABLE):
        facts = read_facts((places.shared or places).facts)
        return set(facts["amis"].values()) if facts["releasable"] else set()
    return set()


def take_over(name: str, settings: Settings, plan: Plan, built_here: Collection[str], progress: Progress) -> list[str]:
    """Give this project's nights under the directory's name their new one, and return warnings. Raise TestkitError."""
    old, new = Store(directory_name(Path.cwd()), settings, progress), Store(name, settings, progress)
    if not (old.configurations().folder.exists() or old.records().files() or _amis(old, plan)):
        return []
    with old.locked(progress), os_errors_as(TestkitError, f"the nights of {old.name!r} cannot be taken over"):
        warnings, amis = migrate(old, settings), _amis(old, plan)
        if commit := _commit_of(old, amis):
            is_ours = _is_in_repository(commit) and _has_same_configuration(old, plan)
        else:
            is_ours = any(ami.ami_id in built_here for ami in last_good(amis))
        if not is_ours:
            return [*warnings, *_left_alone(old, new, amis, plan)]
        if (red := _red_commit(old)) and not _is_in_repository(red):  # another repository has had a night since
            amis = [ami for ami in amis if ami.passed]
        with deferred(progress, "the earlier nights are being renamed"):
            _rename(old, new, amis)
            reviews = Store(of_reviews(old.name), settings, progress)
            for ami in _amis(reviews, plan):
                reviews.amis.rename(ami, of_reviews(name))
    progress(f"the nights of {old.name!r} are now named {name!r}")
    return warnings


def _amis(store: Store, plan: Plan) -> list[NightlyAmi]:
    return [] if plan.boots_vendor_images else store.amis.every()


def _commit_of(store: Store, amis: Sequence[NightlyAmi]) -> str:
    """Return the commit of the last good night, or of the red one if none has passed; empty if none is noted."""
    records = [str(read_file(file).get("commit", "")) for file in store.records().files()]
    commits = [*(ami.commit for ami in last_good(amis)), *records]
    if not (records or last_good(amis)):
        commits.append(_red_commit(store))
    return next((found[0] for commit in commits if (found := re.match("[0-9a-f]{40,64}", commit))), "")


def _red_commit(store: Store) -> str:
    with suppress(TestkitError, *UNREADABLE):
        return str(read_facts(store.red_night)["commit"])
    return ""


def _is_in_repository(commit: str) -> bool:
    if (top := repository_of(Path.cwd())) is None:
        return False
    clone = Clone(top)
    if clone.has(commit):
        return True
    if clone.answer("rev-parse", "--is-shallow-repository") == "true":
        with suppress(TestkitError), scratch_folder() as scratch:
            return with_fetched(clone, commit, scratch).has(commit)
    return False


def _has_same_configuration(store: Store, plan: Plan) -> bool:
    """Return False for the nights of another directory of that name in this repository."""
    top = repository_of(Path.cwd()) or Path.cwd()
    stored = [Inputs.read(note.parent) for note in store.configurations().folder.rglob(NOTE)]
    folders = {(top / inputs.directory).resolve() for inputs in stored if inputs}
    existing = {folder for folder in folders if folder.exists()}
    return not existing or (plan.example is not None and plan.example.folder.resolve() in existing)


def _left_alone(old: Store, new: Store, amis: Sequence[NightlyAmi], plan: Plan) -> list[str]:
    """Explain why a project has no last good night, until it has one."""
    has_passed = new.records().files() or last_good(_amis(new, plan))
    if has_passed or not (old.records().files() or last_good(amis)):
        return []
    why = "no commit shows that they are this project's"
    return [f"the nights stored as {old.name!r} are left alone, since {why}; if they are, pass --name {old.name!r}"]


def _rename(old: Store, new: Store, amis: Sequence[NightlyAmi]) -> None:
    """What has the commit moves last, so that the next run completes the work of one that was killed."""
    rows = [folder.name for folder in old.rows.glob("*")]
    for row in rows:
        _move(old.configurations(row).folder, new.configurations(row).folder)
        _move_records(old, new, row)
    _move(old.configurations().folder, new.configurations().folder)
    _move(old.versions.folder, new.versions.folder)
    for ami in sorted(amis, key=lambda ami: (bool(ami.passed), bool(ami.commit))):
        old.amis.rename(ami, new.name)
    _move_records(old, new, "")
    _move(old.red_night, new.red_night)


def _move(source: Path, target: Path) -> None:
    if source.exists() and not target.exists():
        private_folder(target.parent)
        source.rename(target)


def _move_records(old: Store, new: Store, row: str) -> None:
    """The subject of a night without AMIs is the path of its stored configuration, which has the name in it."""
    before, now = (str(store.configurations(row).folder) for store in (old, new))
    for file in old.records(row).files():
        facts = read_file(file)
        facts["subject"] = str(facts.get("subject", "")).replace(before, now)
        target = new.records(row).file_of(facts["subject"])
        private_folder(target.parent)
        replace_private(target, json.dumps(facts, indent=1) + "\n")
        file.unlink()
