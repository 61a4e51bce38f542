"""Runs on this machine: a folder for each, with its journal, its SSH key and how to reach its cluster."""

import logging
import re
import secrets
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TestkitError, UsageError, WaitTimeout, near_miss
from nomad_testkit.extensions import SECRETS, load
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import create_private, private_folder
from nomad_testkit.files.state import ENVIRONMENT_VARIABLE as ENVIRONMENT_VARIABLE
from nomad_testkit.files.state import state_path as state_path
from nomad_testkit.runs import grant
from nomad_testkit.runs.journal import Journal
from nomad_testkit.runs.record import amend_record, read_record, write_record
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

NAME = "name"
_LOCK = "used.lock"
_LOOK_SECONDS = 1.0
_RUN_ID = re.compile(r"nt-[0-9]{8}-[0-9a-f]{6}")


def run_folder(run_id: str) -> Path:
    """Return the folder of a run: this user's own, or the copy that they have got of root's."""
    granted = (folder for folder in grant.granted_to_me() if folder.name == run_id)
    return next(granted, state_path() / "runs" / run_id)


@dataclass(frozen=True, slots=True)
class Run:
    """One run and its folder, which only its owner can read."""

    run_id: str
    folder: Path

    @classmethod
    def new(cls, name: str = "") -> Run:
        """Start a run with a new id and folder; `name` is the user's name for it.

        Raises UsageError if another run has this name, and TestkitError if the folder cannot be created.
        """
        run_id = f"nt-{datetime.now(UTC):%Y%m%d}-{secrets.token_hex(3)}"
        run = cls(run_id, run_folder(run_id))
        try:
            run.folder.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            names = FileLock(run.folder.parent, create=False)
            with names.holding("another process to name its run") if name else nullcontext():
                cls.require_free(name)
                run.folder.mkdir(mode=0o700)
                create_private(run.folder / _LOCK, "")
                if name:
                    (run.folder / NAME).write_text(name)
        except OSError as error:
            remedy = f"set {ENVIRONMENT_VARIABLE} to a folder that can be written"
            raise TestkitError(f"the run's folder cannot be made: {error}; {remedy}") from error
        return run

    @classmethod
    def again(cls, run_id: str) -> Run:
        """Create the folder of a run that another machine has started. Raises OSError."""
        run = cls(run_id, private_folder(run_folder(run_id)))
        (run.folder / _LOCK).touch(0o600)
        return run

    @classmethod
    def require_free(cls, name: str) -> None:
        """Raise UsageError if a run has this name."""
        if name and (other := next((run for run in cls.every() if run.name == name), None)):
            raise UsageError(f"found {name!r}, the name of {other.run_id}; choose another")

    @classmethod
    def find(cls, name: str) -> Run:
        """Find a run by its id or its user's name. Raises UsageError, which lists all runs."""
        known = cls.usable()
        for run in known:
            if name in (run.run_id, run.name):
                return run
        hint = near_miss(name, [run.name or run.run_id for run in known]) if known else "that folder has no run at all"
        if _is_closed(state_path() / "runs"):
            hint = "this user may not read that folder, so run the same command with sudo"
        raise UsageError(f"there is no run {name!r} in {state_path() / 'runs'}; {hint}")

    @classmethod
    def by_id(cls, run_id: str) -> Run | None:
        """Return the run with this id, or None if it was forgotten."""
        return next((run for run in cls.usable() if run.run_id == run_id), None)

    @classmethod
    def every(cls) -> list[Run]:
        """List the runs on this machine, the oldest day first."""
        folder = state_path() / "runs"
        paths = sorted(folder.iterdir()) if not _is_closed(folder) and folder.is_dir() else []
        return [cls(path.name, path) for path in paths if _RUN_ID.fullmatch(path.name) and path.is_dir()]

    @classmethod
    def usable(cls) -> list[Run]:
        """List the runs as `every` does, and then those of root that this user has left up with sudo."""
        return [*cls.every(), *(cls(folder.name, folder) for folder in grant.granted_to_me())]

    @classmethod
    def described(cls, runs: Iterable[Run] | None = None) -> Iterator[tuple[Run, dict[str, Any]]]:
        """Yield some runs, by default all, with their descriptions; warn of one that cannot be read, and omit it."""
        for run in cls.every() if runs is None else runs:
            try:
                yield run, run.description()
            except TestkitError as error:
                logger.warning("%s is left out: %s", run, error)

    @property
    def name(self) -> str:
        """The user's name for it; empty if it has none."""
        try:
            return (self.folder / NAME).read_text()
        except OSError:
            return ""

    def __str__(self) -> str:
        return f"{self.name} ({self.run_id})" if self.name else self.run_id

    @property
    def journal(self) -> Journal:
        """The record of what the run creates."""
        return Journal(self.folder / "journal.jsonl")

    @property
    def lock(self) -> FileLock:
        """The lock that every user of the run holds; if it is free, the run was left up or left behind.

        Only `new` creates the file: creating it while the run is being forgotten would keep its folder.
        """
        return FileLock(self.folder if self.is_granted else self.folder / _LOCK, create=False)

    @property
    def is_granted(self) -> bool:
        """Whether it is root's, and this user may only use its cluster."""
        return grant.is_grant(self.folder)

    @property
    def _copy(self) -> Run | None:
        """The copy that the user behind sudo has of it."""
        folder = None if self.is_granted else grant.grant_of(self.run_id)
        return Run(self.run_id, folder) if folder else None

    @property
    def used(self) -> bool:
        """Whether a live process uses it; a forgotten run is unused."""
        lock = self.lock
        try:
            free = lock.try_acquire()
        except FileNotFoundError:
            return False
        lock.release()
        return not free or self._is_copy_used()

    def _is_copy_used(self) -> bool:
        return (copy := self._copy) is not None and copy.used

    def held(self, *, shared: bool = False) -> FileLock | None:
        """Take the run's lock, `shared` with other users; None if another process is in the way.

        It waits for a second, since another process may hold the lock just to look at it.
        """
        lock = self.lock

        def probe() -> Ok[FileLock | None] | Pending:
            if not shared and self._is_copy_used():
                return Pending("its copy is held")
            try:
                return Ok(lock) if lock.try_acquire(shared=shared) else Pending("it is held")
            except FileNotFoundError:  # the run has just been forgotten
                return Ok(None)

        try:
            return wait_until("the run's lock", probe, deadline=Deadline.after(_LOOK_SECONDS), interval=0.05)
        except WaitTimeout:
            return None

    @property
    def key_path(self) -> Path:
        """The private SSH key to the run's hosts."""
        return self.folder / "id_ed25519"

    @property
    def secrets_path(self) -> Path:
        """The folder of the cluster's secrets, if its example has any."""
        return self.folder / "secrets"

    def note(self, description: Mapping[str, Any]) -> None:
        """Write how to reach the run's target and cluster, atomically."""
        write_record(self.folder, description)

    def amend(self, facts: Mapping[str, Any]) -> None:
        """Change some facts of the description. Raises TestkitError as `description` does."""
        amend_record(self.folder, facts)
        if "sizes" in facts and (copy := self._copy):
            grant.store_sizes(copy.folder, facts["sizes"])

    def description(self) -> dict[str, Any]:
        """Read what `note` wrote; empty if nothing was written.

        Raises TestkitError for a damaged file, and for one that only a later release reads.
        """
        for remember_secrets in load(SECRETS):  # every command that shows something of a run reads this first
            remember_secrets(self.folder)
        record = read_record(self.folder)
        if "sizes" in record and (copy := self._copy):
            scaled = grant.granted_sizes(copy.folder)
            record["sizes"] = {group: scaled.get(group, count) for group, count in record["sizes"].items()}
        return record

    def leave_up(self) -> None:
        """Ask the process that deploys the run to leave it up, unless the deployment fails."""
        self.amend({"kept": True})

    def forget(self) -> None:
        """Remove the folder: nothing is left to destroy."""
        if copy := self._copy:
            grant.revoke(copy.folder)
        shutil.rmtree(self.folder, ignore_errors=True)


def _is_closed(folder: Path) -> bool:
    """Return whether a folder is another user's, as root's is after `sudo -E`."""
    try:
        next(folder.iterdir(), None)
    except OSError as error:
        return isinstance(error, PermissionError)
    return False
