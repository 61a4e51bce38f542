"""Undo the faults that killed processes have left in a cluster."""

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import FaultError
from nomad_testkit.faults.journal import FOLDER, RECOVERY_LOCK
from nomad_testkit.faults.repairs import UNDO, UndoOrder, describe_failure
from nomad_testkit.files.locks import FileLock
from nomad_testkit.runs.journal import Entry, Journal
from nomad_testkit.runs.run import run_folder
from nomad_testkit.targets.network import Instance

State = Literal["held", "undone", "left"]
_WORDS = {
    "held": "fault of a running process, which will {}",
    "undone": "fault of a killed process, undone now: {}",
    "left": "fault of a killed process, not undone: {}",
}


@dataclass(frozen=True, slots=True)
class FoundFault:
    """One step to undo a fault, found in a run's folder."""

    undo: str
    """What it does, such as ``start nomad on i-0a1b``."""
    state: State
    """``held`` by a running process, ``undone`` by this one, or ``left`` because that failed."""
    why: str = ""
    """Why it is left."""

    def __str__(self) -> str:
        return _WORDS[self.state].format(self.undo) + (f": {self.why}" if self.why else "")

    def describe(self) -> dict[str, str]:
        """Return it in JSON's types."""
        return {"undo": self.undo, "state": self.state, "why": self.why}


def has_faults(run_id: str) -> bool:
    """Return whether a run has a journal of faults, which is removed once they are undone."""
    return any((run_folder(run_id) / FOLDER).glob("*.jsonl"))


def recover(cluster: Cluster, *, dry_run: bool = False) -> list[FoundFault]:
    """Undo the faults of killed processes in a cluster, and list them with those of running ones.

    If several processes do so at the same time, the others wait for the first. With `dry_run` nothing is undone.
    Afterwards `cluster` has the hosts that run. No file is created, since the run may be forgotten meanwhile. Raises
    TestkitError for a journal that is not nomad_testkit's.
    """
    folder = run_folder(cluster.run_id) / FOLDER
    if not has_faults(cluster.run_id):
        return []
    faults: list[FoundFault] = []
    lock = FileLock(folder.with_name(RECOVERY_LOCK), create=False)
    with ExitStack() as claimed:
        claimed.callback(lock.release)
        with suppress(FileNotFoundError):  # the run has just been forgotten
            lock.acquire("another process to undo faults")
        paths = sorted(folder.glob("*.jsonl"), key=_modified, reverse=True)
        left: list[tuple[Journal, Entry]] = []
        for path in paths:
            journal = Journal(path)
            if _claim(path, claimed):
                left += [(journal, entry) for entry in reversed(journal.left())]
            else:
                faults += [FoundFault(_what(fault), "held") for fault in journal.left()]
        # Sorted by undo order over all journals; of equal ones, the last fault is undone first.
        for journal, entry in sorted(left, key=lambda pair: _undo_order(pair[1])):
            why = "the run is about to be destroyed" if dry_run else _undo(cluster, entry)
            if not why:
                journal.destroyed(entry.kind, entry.name)
            faults.append(FoundFault(_what(entry), "left" if why else "undone", why))
    if any(fault.state == "undone" for fault in faults):
        cluster.refresh()
    return faults


def require_recovered(cluster: Cluster) -> list[FoundFault]:
    """Do as `recover`, and raise FaultError if something could not be undone."""
    faults = recover(cluster)
    if left := [fault for fault in faults if fault.state == "left"]:
        lines = "".join(f"\n- {fault.undo}: {fault.why}" for fault in left)
        raise FaultError(
            f"a killed process has left faults in {cluster.run_id} that cannot be undone:{lines}\n"
            "repair them and try again, or destroy the cluster with `nomad-testkit down`"
        )
    return faults


def _claim(path: Path, claimed: ExitStack) -> bool:
    """Take over a dead process's journal until the stack is closed, which removes it if all is undone."""
    lock = FileLock(path.with_suffix(".lock"), create=False)
    with suppress(FileNotFoundError):  # its process has just undone everything
        if not lock.try_acquire():
            return False

    def close() -> None:
        try:
            if not Journal(path).left():
                path.unlink(missing_ok=True)
                lock.path.unlink(missing_ok=True)
        finally:
            lock.release()

    claimed.callback(close)
    return True


def _undo_order(entry: Entry) -> UndoOrder:
    undo = UNDO.get(entry.kind)
    return UndoOrder.HOST if undo is None else undo.order


def _undo(cluster: Cluster, entry: Entry) -> str:
    """Undo one step, and return why that failed; empty if it did not."""
    if (undo := UNDO.get(entry.kind)) is None:
        return f"this version of nomad_testkit does not know {entry.kind!r}; use the version that made the fault"
    try:
        cluster.changes.touch(hosts := _hosts(cluster, entry.facts.get("hosts", ())))
        undo(cluster, hosts, **dict(entry.facts.get("undo", {})))
    except Exception as error:
        return describe_failure(error)
    return ""


def _hosts(cluster: Cluster, ids: Sequence[str]) -> list[Host]:
    """Find hosts by their instance ids, including stopped ones, which `cluster` does not have."""
    known = {host.instance_id: host for host in cluster.hosts}
    instances: dict[str, Any] = {}
    if any(instance_id not in known for instance_id in ids):
        instances = {instance.instance_id: instance for instance in cluster.target.instances(cluster.run_id)}
    return [
        known.get(instance_id)
        or cluster.make_host(instances.get(instance_id) or Instance(instance_id, "", "terminated", "", "", "", ""))
        for instance_id in ids
    ]


def _what(entry: Entry) -> str:
    return str(entry.facts.get("what", entry.kind))


def _modified(path: Path) -> float:
    try:
        return path.stat().st_mtime
    except FileNotFoundError:  # its process has just undone everything
        return 0.0
