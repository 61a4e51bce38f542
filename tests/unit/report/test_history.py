"""The history of runs: its file, which several runs and releases share, and how the last run differs from others."""

import json
import sqlite3
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import pytest
from support.command_line import call
from support.fakes.made_reports import green, interrupted, red

from nomad_testkit.errors import HistoryError
from nomad_testkit.report.history.last_run import since_last
from nomad_testkit.report.history.series import compared
from nomad_testkit.report.history.store import RunFigures, RunHistory, runs_of


def run(number: int, **facts: Any) -> RunFigures:
    known: dict[str, Any] = {"example": "colocated", "shape": "1 servers", "target": "embedded", "region": "us-east-1"}
    known |= {"images": "ami-1", "consul": "1.14.0", "nomad": "1.6.1", "outcome": "passed"}
    known["phases"] = {"hosts up": 10.0}
    return RunFigures(f"nt-{number:02}", float(number), **(known | facts))


@pytest.fixture
def history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunHistory:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    made = RunHistory()
    made.append([run(1)])
    return made


# -- the file


def test_runs_are_read_back_as_they_were_written(history: RunHistory) -> None:
    runs = [run(number, healing={"kill nomad: Leader": 3.0}, tests={"a.py::a": number > 2}) for number in range(5)]
    history.append(runs[3:])
    history.append(runs[:3])
    history.append([replace(runs[4], outcome="failed")])  # written anew
    assert history.last() == [*runs[:4], replace(runs[4], outcome="failed")]
    assert [one.run_id for one in history.last(2)] == ["nt-03", "nt-04"]
    assert history.last(example="another") == []
    assert history.path.stat().st_mode & 0o777 == 0o600


def _write(path: Path, number: int) -> None:
    for part in range(5):
        RunHistory(path).append([run(10 * number + part)])


def test_several_runs_write_at_once(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite3"
    with ProcessPoolExecutor(4, mp_context=get_context("fork")) as pool:
        for done in [pool.submit(_write, path, number) for number in range(4)]:
            done.result()
    assert len(RunHistory(path).last()) == 20


def change(*statements: str) -> Callable[[Path], object]:
    """Do what another program, or a later release, may do to the file."""

    def execute(path: Path) -> None:
        with sqlite3.connect(path) as connection:
            for statement in statements:
                connection.execute(statement)
        connection.close()

    return execute


LATER = "PRAGMA user_version = 7"


@pytest.mark.parametrize(
    ("damage", "said"),
    [
        (lambda path: path.write_bytes(b"x" * 5000), "is damaged: .*move it away with `mv .*sqlite3.damaged`"),
        (change("DROP TABLE figures"), "is damaged: no such table: figures; move it away"),
        (change(LATER), "has format 7, expected at most 1; install a later nomad_testkit"),
        (change(LATER, "INSERT INTO formats VALUES (7, '0.9.0')"), "install nomad_testkit 0.9.0 or later, which reads"),
        (change("PRAGMA user_version = 0"), "is no history of nomad_testkit; move the file away"),
    ],
)
def test_a_file_that_cannot_be_used_is_left_alone(
    damage: Callable[[Path], object], said: str, history: RunHistory
) -> None:
    damage(history.path)
    before = history.path.read_bytes()
    for use in (history.last, lambda: history.append([run(2)])):
        with pytest.raises(HistoryError, match=said):
            use()
    assert history.path.read_bytes() == before


def test_a_file_with_a_column_or_table_of_a_later_release_can_be_used(history: RunHistory) -> None:
    tables = ("runs", "figures", "tests", "formats")
    change(*(f"ALTER TABLE {table} ADD COLUMN later TEXT" for table in tables), "CREATE TABLE later (x)")(history.path)
    history.append([run(2)])
    assert history.last() == [run(1), run(2)]


def test_a_file_that_is_held_or_cannot_be_made_is_named(history: RunHistory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.report.history.store._PATIENCE", 0.05)
    other = sqlite3.connect(history.path, isolation_level=None)
    other.execute("BEGIN EXCLUSIVE")
    with pytest.raises(HistoryError, match="cannot be used now: database is locked; see that no other program"):
        history.append([run(2)])
    other.close()
    with pytest.raises(HistoryError, match=r"cannot be kept in .*: Not a directory; make its folder writable"):
        RunHistory(history.path / "folder" / "history.sqlite3").append([run(1)])


# -- what it is for


def test_what_a_report_leaves_to_the_history(tmp_path: Path) -> None:
    first, second = runs_of(green(2))
    assert (first.example, first.consul, first.nomad) == ("nomad-consul-colocated-cluster", "1.14.0", "1.6.1")
    assert first.healing == pytest.approx(
        {"kill consul: undone": 1.8, "kill consul: LeaderReelected consul": 6.0, "kill consul: RaftPeers consul": 3.2}
    )
    assert (first.shape, second.shape) == ("6 clients, 3 servers", "2 clients, 1 servers")
    # One that a test made itself, or that was interrupted, is none of the user's; one that failed is.
    assert [(one.run_id, one.outcome) for one in runs_of(red(tmp_path))] == [("nt-20260921-00000b", "not ready")]
    assert runs_of(interrupted()) == []


BOOT = ["hosts up", "ready"]
FAILED_BEFORE = ["it failed in 1 of the 2 runs before"]


@pytest.mark.parametrize(
    ("runs", "groups"),
    [
        (
            [run(4, example="separate"), run(1), run(3, shape="9 hosts"), run(2)],
            [("9 hosts", BOOT, 1), ("1 servers", BOOT, 1), ("1 servers", BOOT, 2)],
        ),
        ([run(1, healing={"kill": 3.0})], [("1 servers", [*BOOT, "kill"], 1)]),
        ([run(1, healing={"kill": 3.0}, outcome="failed")], [("1 servers", BOOT, 1)]),
        ([run(1, outcome="not ready")], []),
    ],
)
def test_only_what_can_be_compared_is(runs: list[RunFigures], groups: list[tuple[str, list[str], int]]) -> None:
    found = [(one["shape"], one["figures"]) for one in compared(runs)]
    shown = [(shape, [one["name"] for one in figures], len(figures[0]["runs"])) for shape, figures in found]
    assert sorted(shown) == sorted(groups)


@pytest.mark.parametrize(
    ("figures", "firsts"),
    [
        ([10, 11, 10, 11, 16, 17, 16, 17], [4]),
        ([16, 17, 16, 17, 10, 11, 10, 11], [4]),
        ([10] * 5 + [20] * 5 + [10] * 5, [5, 10]),
        ([10] * 8 + [20] * 3, []),
        ([10] * 4 + [11.4] * 4, []),
        ([0.1] * 4 + [0.55] * 4, []),
        ([10, 11, 10, 12, 60, 10, 11, 10, 11], []),
        ([10, 20, 10, 10, 20, 10, 20, 20, 10, 20], []),
    ],
)
def test_a_step_is_a_lasting_change_above_the_noise(figures: list[float], firsts: list[int]) -> None:
    (group,) = compared(run(number, phases={"hosts up": seconds}) for number, seconds in enumerate(figures))
    assert [step["run_id"] for step in group["figures"][0]["steps"]] == [f"nt-{first:02}" for first in firsts]


def test_the_trend_names_what_changed_at_a_step(history: RunHistory) -> None:
    history.append([run(n) if n < 5 else run(n, phases={"hosts up": 16.0}, images="ami-2") for n in range(10)])
    assert "  STEP  ready: 10.0 s before, 16.0 s since nt-05; image ami-1 -> ami-2" in call("report", "--trend").output


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [
        ({}, {}, []),
        ({}, {"phases": {"hosts up": 11.0}}, []),
        ({}, {"phases": {"hosts up": 13.0}}, ["Slower: hosts up took 13.0 s", "Slower: ready took 13.0 s"]),
        ({"healing": {"kill: Leader": 2.0}}, {"healing": {"kill: Leader": 4.0}}, ["Slower: kill: Leader took 4.0 s"]),
        ({}, {"outcome": "failed"}, ["Newly failing"]),
        ({}, {"outcome": "not ready", "shape": "", "phases": {}}, ["Newly failing"]),
        ({"outcome": "failed"}, {"outcome": "failed"}, []),
        ({}, {"images": "ami-2"}, ["Changed: image ami-1 -> ami-2"]),
        (
            {"tests": {"a::it": True}},
            {"tests": {"a::it": False, "a::new": False}},
            FAILED_BEFORE,
        ),
    ],
)
def test_differences(before: dict[str, Any], now: dict[str, Any], expected: list[str]) -> None:
    runs = [run(1, tests={"a::it": False}), run(2, **before), run(3), run(4)]
    last, *found = since_last([run(3, **now)], runs)["nt-03"]
    assert last.startswith("The last such run was nt-02 at 1970-01-01")
    assert [one.partition(" instead of")[0] for one in found] == expected


def test_the_command_shows_the_trend_or_the_last_run(history: RunHistory) -> None:
    history.append([run(number, phases={"hosts up": 7.0 if number < 8 else 11.0}) for number in range(12)])
    history.append([run(12, outcome="failed", tests={"a.py::a": False, "a.py::b": True})])
    lines = call("report", "--trend").output.splitlines()
    assert lines[0].startswith("colocated (1 servers) on embedded: 13 runs, the latest nt-12 at 1970-")
    assert " ".join(lines[2].split()) == "hosts up 10.0 s 7.0 s 7.0 s 11.0 s " + "▁" * 8 + "█" * 4 + "▆"
    (group,) = json.loads(call("report", "--trend", "--json", "--last", "3").output)
    assert [one["run_id"] for one in group["figures"][0]["runs"]] == ["nt-10", "nt-11", "nt-12"]
    shown = call("report").output
    for expected in ("nt-12 at ", ": failed; colocated", "1 of 2 tests passed", "FAILED a.py::a", "Newly failing"):
        assert expected in shown
    unknown = call("report", "--trend", "--example", "colocatd")
    assert (unknown.exit_code, "no run of 'colocatd'" in unknown.output) == (2, True)
