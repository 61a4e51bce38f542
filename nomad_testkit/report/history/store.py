"""Store the figures of all runs on this machine; several runs may write at once."""

import os
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import HistoryError
from nomad_testkit.files.existence import exists
from nomad_testkit.files.formats import this_release, too_new
from nomad_testkit.files.private import owner_only
from nomad_testkit.report.model import RunReport, healing_times
from nomad_testkit.runs.run import state_path

VERSION = 1
"""The version of the tables (``PRAGMA user_version``)."""
PHASE, HEALING = "phase", "healing"
_COLUMNS = ("run_id", "began", "example", "shape", "target", "region", "images", "consul", "nomad", "outcome")
_INSERT_RUN = f"INSERT OR REPLACE INTO runs ({', '.join(_COLUMNS)}) VALUES ({', '.join('?' * len(_COLUMNS))})"  # noqa: S608
_PATIENCE = 15.0
"""Seconds to wait while another run writes, which takes milliseconds."""
_FOR_NOW = ("SQLITE_BUSY", "SQLITE_LOCKED", "SQLITE_FULL", "SQLITE_READONLY", "SQLITE_IOERR", "SQLITE_CANTOPEN")
"""Errors of SQLite that do not mean that the file is damaged."""
_TABLES = f"""
CREATE TABLE runs (
    run_id TEXT PRIMARY KEY, began REAL NOT NULL, example TEXT NOT NULL, shape TEXT NOT NULL, target TEXT NOT NULL,
    region TEXT NOT NULL, images TEXT NOT NULL, consul TEXT NOT NULL, nomad TEXT NOT NULL, outcome TEXT NOT NULL
);
CREATE TABLE figures (
    run_id TEXT NOT NULL REFERENCES runs (run_id), kind TEXT NOT NULL, name TEXT NOT NULL, seconds REAL NOT NULL,
    PRIMARY KEY (run_id, kind, name)
);
PRAGMA user_version = {VERSION};
"""
_LATER_TABLES = """
CREATE TABLE IF NOT EXISTS tests (
    run_id TEXT NOT NULL REFERENCES runs (run_id), nodeid TEXT NOT NULL, passed INTEGER NOT NULL,
    PRIMARY KEY (run_id, nodeid)
);
CREATE TABLE IF NOT EXISTS formats (version INTEGER PRIMARY KEY, release TEXT NOT NULL);
"""
"""Added to older files too. `formats` has a release that reads each version."""


@dataclass(frozen=True)
class RunFigures:
    """The figures of one cluster and its tests."""

    run_id: str
    began: float
    """Seconds since the epoch."""
    example: str
    shape: str
    """The number of hosts in each group, such as ``6 clients, 3 servers``."""
    target: str
    region: str
    images: str
    consul: str
    nomad: str
    outcome: str
    """``passed`` or ``failed``, as its tests did, or ``not ready``."""
    phases: Mapping[str, float] = field(default_factory=dict)
    """Seconds from the deployment's start to the end of each phase."""
    healing: Mapping[str, float] = field(default_factory=dict)
    """Seconds until each check held again after each kind of fault."""
    tests: Mapping[str, bool] = field(default_factory=dict)
    """Whether each test that ran on it passed, by node id."""


def runs_of(report: RunReport) -> list[RunFigures]:
    """Return the figures of each cluster that a fixture deployed, unless it was interrupted or already up."""
    runs = []
    for cluster in report.clusters:
        attached = cluster.outcome == "kept" and cluster.ready_seconds is None
        if attached or not cluster.in_setup or cluster.outcome == "deploying":
            continue
        tests = report.tests_of(cluster.run_id)
        groups = [str(host["group"]) for host in (cluster.timeline or (cluster.states[:1] or [{}])[0].get("hosts", ()))]
        failed = any(test.bad for test in tests)
        runs.append(
            RunFigures(
                run_id=cluster.run_id,
                began=cluster.began,
                example=cluster.example,
                shape=", ".join(f"{groups.count(group)} {group}" for group in sorted(set(groups))),
                target=cluster.target,
                region=cluster.region,
                images=", ".join(cluster.images),
                consul=", ".join(cluster.versions.get("consul", ())),
                nomad=", ".join(cluster.versions.get("nomad", ())),
                outcome="not ready" if cluster.ready_seconds is None else "failed" if failed else "passed",
                phases=dict(cluster.timings),
                tests={test.nodeid: not test.bad for test in tests if test.outcome not in ("skipped", "unfinished")},
                healing=healing_times(fault for test in tests for fault in test.faults),
            )
        )
    return runs


def history_path() -> Path:
    """Return the path of the history in the state folder."""
    return state_path() / "history.sqlite3"


@dataclass(frozen=True)
class RunHistory:
    """The history file, by default this machine's.

    >>> RunHistory().last(20)  # doctest: +SKIP
    """

    path: Path = field(default_factory=history_path)

    def append(self, runs: Sequence[RunFigures]) -> None:
        """Add runs, and replace existing ones. Raise HistoryError if that fails."""
        with self._open() as connection:
            for run in runs:
                connection.execute("DELETE FROM figures WHERE run_id = ?", (run.run_id,))
                connection.execute("DELETE FROM tests WHERE run_id = ?", (run.run_id,))
                values = [getattr(run, column) for column in _COLUMNS]
                connection.execute(_INSERT_RUN, values)
                rows = [(PHASE, *one) for one in run.phases.items()] + [(HEALING, *one) for one in run.healing.items()]
                connection.executemany(
                    "INSERT INTO figures (run_id, kind, name, seconds) VALUES (?, ?, ?, ?)",
                    [(run.run_id, *row) for row in rows],
                )
                results = [(run.run_id, nodeid, passed) for nodeid, passed in run.tests.items()]
                connection.executemany(
                    "INSERT OR REPLACE INTO tests (run_id, nodeid, passed) VALUES (?, ?, ?)", results
                )

    def last(self, count: int | None = None, *, example: str | None = None) -> list[RunFigures]:
        """Return the last runs, of all examples or of one, the oldest first. Raise HistoryError if that fails."""
        if not exists(self.path):
            return []
        with self._open() as connection:
            rows = connection.execute(
                f"SELECT {', '.join(_COLUMNS)} FROM runs WHERE ?1 IS NULL OR example = ?1 "  # noqa: S608
                "ORDER BY began DESC, run_id LIMIT ?2",
                (example, -1 if count is None else count),
            ).fetchall()
            figures = connection.execute("SELECT run_id, kind, name, seconds FROM figures").fetchall()
            results = connection.execute("SELECT run_id, nodeid, passed FROM tests").fetchall()
        known: dict[tuple[str, str], dict[str, float]] = {}
        for run_id, kind, name, seconds in figures:
            known.setdefault((run_id, kind), {})[name] = seconds
        tests: dict[str, dict[str, bool]] = {}
        for run_id, nodeid, passed in results:
            tests.setdefault(run_id, {})[nodeid] = bool(passed)
        runs = []
        for row in reversed(rows):
            facts: dict[str, Any] = dict(zip(_COLUMNS, row, strict=True))
            run_id = facts["run_id"]
            facts |= {"phases": known.get((run_id, PHASE), {}), "healing": known.get((run_id, HEALING), {})}
            runs.append(RunFigures(**facts, tests=tests.get(run_id, {})))
        return runs

    @contextmanager
    def _open(self) -> Iterator[sqlite3.Connection]:
        """Open the file, with its tables, for one transaction."""
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            # SQLite would create a file that others can read.
            os.close(owner_only(self.path, os.O_RDWR | os.O_CREAT))
            with closing(sqlite3.connect(self.path, timeout=_PATIENCE, isolation_level=None)) as connection:
                connection.execute("BEGIN IMMEDIATE")
                self._prepare(connection)
                yield connection
                connection.execute("COMMIT")
        except sqlite3.DatabaseError as error:
            if getattr(error, "sqlite_errorname", "").startswith(_FOR_NOW):
                raise HistoryError(
                    f"the history of runs in {self.path} cannot be used now: {error}; see that no other program holds "
                    "it, that the disk is not full, and that the file is yours"
                ) from error
            raise HistoryError(
                f"the history of runs in {self.path} is damaged: {error}; move it away with "
                f"`mv {self.path} {self.path}.damaged`, and the next run begins a new one"
            ) from error
        except OSError as error:
            raise HistoryError(
                f"the history of runs cannot be kept in {self.path}: {error.strerror or error}; make its folder "
                "writable, or name another one in $NOMAD_TESTKIT_STATE"
            ) from error

    def _prepare(self, connection: sqlite3.Connection) -> None:
        version = int(connection.execute("PRAGMA user_version").fetchone()[0])
        if version == 0 and not connection.execute("SELECT count(*) FROM sqlite_master").fetchone()[0]:
            _execute(connection, _TABLES)
        elif version > VERSION:
            raise HistoryError(too_new(self.path, version, _reader(connection, version), VERSION))
        elif version != VERSION:
            raise HistoryError(f"{self.path} is no history of nomad_testkit; move the file away")
        _execute(connection, _LATER_TABLES)
        connection.execute("INSERT OR IGNORE INTO formats (version, release) VALUES (?, ?)", (VERSION, this_release()))


def _execute(connection: sqlite3.Connection, statements: str) -> None:
    """Execute statements in the open transaction, which `executescript` would commit."""
    for statement in filter(None, map(str.strip, statements.split(";"))):
        connection.execute(statement)


def _reader(connection: sqlite3.Connection, version: int) -> str:
    """Return a release that reads a later version; empty if the file does not say."""
    if not connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'formats'").fetchone():
        return ""
    row = connection.execute("SELECT release FROM formats WHERE version = ?", (version,)).fetchone()
    return str(row[0]) if row else ""
