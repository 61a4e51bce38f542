"""The journal of a process's faults: written before each fault is made, and removed once all are undone."""

import os
import secrets
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import FaultError
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import sync_folder, write_private
from nomad_testkit.runs.journal import Journal
from nomad_testkit.runs.run import run_folder

FOLDER = "faults"
"""In a run's folder: a journal for each process that has made faults, and a lock that the process holds."""
RECOVERY_LOCK = "faults.lock"
"""In a run's folder: held by the process that undoes the faults of killed ones. The first fault creates it."""


class FaultJournal:
    """What one process has to undo in one cluster, written where another process finds it."""

    _of: ClassVar[dict[tuple[int, Path], FaultJournal]] = {}
    _opening: ClassVar[threading.Lock] = threading.Lock()

    def __init__(self, run_folder: Path) -> None:
        self._run_folder = run_folder
        self._journal: Journal | None = None
        self._lock: FileLock | None = None
        self._kinds: dict[str, str] = {}
        """The kind of each fault that is not undone yet, by its key."""
        self._guard = threading.Lock()

    @classmethod
    def of(cls, cluster: Cluster) -> FaultJournal:
        """Return this process's journal of a cluster's faults."""
        with cls._opening:
            # A forked child needs its own: it does not hold its parent's lock.
            return cls._of.setdefault((os.getpid(), run_folder(cluster.run_id)), cls(run_folder(cluster.run_id)))

    @property
    def is_empty(self) -> bool:
        """Whether this process has nothing left to undo."""
        return not self._kinds

    def record(self, kind: str, what: str, hosts: Sequence[str], facts: Mapping[str, Any]) -> str:
        """Record on disk what will have to be undone, and return its key.

        Raises FaultError if the run's folder is gone, TestkitError if it cannot be written.
        """
        with self._guard:
            if self._journal is None:
                self._open()
            assert self._journal is not None
            key = secrets.token_hex(6)
            self._journal.record(kind, key, what=what, hosts=list(hosts), undo=dict(facts))
            self._kinds[key] = kind
            return key

    def undone(self, key: str) -> None:
        """Record that a fault is undone; the last one removes the file."""
        with self._guard:
            if key not in self._kinds or self._journal is None:
                return
            self._journal.destroyed(self._kinds.pop(key), key)
            if not self._kinds:
                self._journal.path.unlink(missing_ok=True)
                if self._lock is not None:
                    self._lock.path.unlink(missing_ok=True)
                    self._lock.release()
                self._journal = self._lock = None

    def abandon(self, keys: Sequence[str]) -> None:
        """Leave some faults to `recover`, as a killed process would: move them to a journal that nobody locks."""
        own = self._journal
        if own is None:
            return
        unlocked = Journal(own.path.with_name(f"abandoned-{secrets.token_hex(3)}.jsonl"))
        for entry in (entry for entry in own.left() if entry.name in keys):
            unlocked.record(entry.kind, entry.name, **entry.facts)
            self.undone(entry.name)

    def _open(self) -> None:
        if not self._run_folder.is_dir():
            raise FaultError(
                f"the run's folder {self._run_folder} does not exist, so nobody could undo the fault if this process "
                "were killed; expected a cluster that nomad_testkit has deployed or attached to"
            )
        folder = self._run_folder / FOLDER
        folder.mkdir(mode=0o700, exist_ok=True)  # without its parents, because the run may just have been forgotten
        write_private(self._run_folder / RECOVERY_LOCK, "")
        sync_folder(self._run_folder)
        name = f"{os.getpid()}-{secrets.token_hex(3)}"
        # Locked before the journal exists, so that nobody takes it for a dead process's.
        self._lock = FileLock(folder / f"{name}.lock")
        self._lock.try_acquire()
        self._journal = Journal(folder / f"{name}.jsonl")
