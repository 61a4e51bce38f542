"""The checker's verdicts on histories, and the operations that show a violation; it is built with Go, as for users."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.downloads.agents import golang
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import PreflightError, TestkitError
from nomad_testkit.faults.linearizability import checker as checker_module
from nomad_testkit.faults.linearizability.checker import Judgement, check_history, get_checker, preflight
from nomad_testkit.faults.linearizability.history import Ending, Kind, Operation, OperationHistory

pytestmark = pytest.mark.ci

KEY = "k"


def put(value: str, call: int, returned: int, **how: str) -> Operation:
    return _made("put", call, returned, value=value, **how)


def delete(call: int, returned: int, **how: str) -> Operation:
    return _made("delete", call, returned, **how)


def got(value: str | None, index: int, call: int, returned: int, **how: str) -> Operation:
    """A get and what it found."""
    return replace(_made("get", call, returned, **how), value=value, index=index)


def cas(expected: str | None, index: int, value: str, call: int, returned: int, *, done: bool) -> Operation:
    return replace(_made("cas", call, returned), expected=expected, index=index, value=value, done=done)


def lasting(operation: Operation, outcome: Ending = "unknown") -> Operation:
    """The same without an answer."""
    return replace(operation, returned=None, outcome=outcome, error="no answer in time")


def _made(kind: Kind, call: int, returned: int, *, value: str | None = None, key: str = KEY) -> Operation:
    return Operation(0, 0, 0, "i-1", kind, key, call, returned, "ok", value)


def judged(
    checker: Path, folder: Path, *operations: Operation, limit: float = 60, picture: Path | None = None
) -> Judgement:
    """Check operations, numbered in their order, each by a client of its own."""
    history = OperationHistory()
    history.operations = [replace(one, id=n, client=n, process=n) for n, one in enumerate(operations)]
    history.write(folder / "history.jsonl")
    return check_history(checker, folder / "history.jsonl", limit=limit, picture=picture)


@pytest.fixture(scope="session")
def checker() -> Path:
    return get_checker(Cache(), print)


LEGAL: dict[str, list[Operation]] = {
    "nothing": [],
    "one after the other": [
        got(None, 0, 0, 1),
        cas(None, 0, "a", 2, 3, done=True),
        got("a", 10, 4, 5),
        cas("a", 10, "b", 6, 7, done=True),
        cas("a", 10, "c", 8, 9, done=False),
        got("b", 11, 10, 11),
        delete(12, 13),
        got(None, 0, 14, 15),
        cas("b", 11, "d", 16, 17, done=False),
        put("e", 18, 19),
        got("e", 14, 20, 21),
        got("e", 14, 22, 23),
    ],
    "at the same time, in either order": [put("a", 0, 10), put("b", 0, 10), got("b", 2, 11, 12)],
    "both while it is written": [put("a", 0, 1), put("b", 2, 9), got("a", 1, 3, 4), got("b", 2, 5, 6)],
    "touching ends are at the same time": [put("a", 0, 1), put("b", 2, 5), got("a", 1, 5, 6)],
    "without an answer, done late": [put("a", 0, 1), lasting(put("b", 2, 3)), got("a", 1, 50, 51), got("b", 2, 60, 61)],
    "without an answer, never done": [put("a", 0, 1), lasting(put("b", 2, 3)), got("a", 1, 50, 51)],
    "a cas without an answer, done": [
        put("a", 0, 1),
        got("a", 1, 2, 3),
        lasting(cas("a", 1, "b", 4, 5, done=False)),
        got("b", 2, 6, 7),
    ],
    "a delete without an answer, done": [put("a", 0, 1), lasting(delete(2, 3)), got(None, 0, 6, 7)],
    "what explains a refused cas": [
        put("a", 0, 1),
        got("a", 1, 2, 3),
        lasting(put("b", 4, 5)),
        cas("a", 1, "c", 6, 7, done=False),
        put("d", 8, 9),
    ],
    "what failed counts for nothing": [
        put("a", 0, 1),
        lasting(put("b", 2, 3), "failed"),
        lasting(got(None, 0, 4, 5)),
        lasting(got("x", 9, 4, 5), "failed"),
        got("a", 1, 6, 7),
    ],
    "each key by itself": [put("a", 0, 1), got(None, 0, 2, 3, key="other"), got("a", 1, 4, 5)],
}

# Histories that no order explains, and the numbers of the fewest operations that show it.
ILLEGAL: dict[str, tuple[list[Operation], tuple[int, ...]]] = {
    "a stale read": (
        [put("a", 0, 1), got("a", 1, 2, 3), put("b", 4, 5), got("b", 2, 6, 7), got("a", 1, 8, 9), put("c", 10, 11)],
        (0, 2, 4),
    ),
    "a read that goes back": (
        [put("a", 0, 1), put("b", 2, 20), got("b", 2, 3, 4), got("a", 1, 5, 6), got("b", 2, 30, 31)],
        (0, 1, 2, 3),
    ),
    "a lost write": ([put("a", 0, 1), got("a", 1, 2, 3), got(None, 0, 4, 5)], (0, 2)),
    "a value that nobody wrote": ([put("a", 0, 1), got("b", 2, 2, 3)], (1,)),
    "what failed has an effect": ([lasting(put("a", 0, 1), "failed"), got("a", 1, 2, 3)], (1,)),
    "what is deleted": ([put("a", 0, 1), delete(2, 3), got("a", 1, 4, 5)], (0, 1, 2)),
    "two cas from one index": (
        [put("a", 0, 1), got("a", 1, 2, 3), cas("a", 1, "b", 4, 5, done=True), cas("a", 1, "c", 6, 7, done=True)],
        (0, 2, 3),
    ),
    "a cas where there is none": ([put("a", 0, 1), cas(None, 0, "b", 2, 3, done=True)], (0, 1)),
    "a cas refused for no reason": (
        [put("a", 0, 1), got("a", 1, 2, 3), cas("a", 1, "b", 4, 5, done=False), put("c", 6, 7)],
        (0, 2),
    ),
    "an index that changes by itself": ([put("a", 0, 1), got("a", 1, 2, 3), got("a", 2, 4, 5)], (0, 1, 2)),
    "a cas without an answer that had no right to": (
        [put("a", 0, 1), put("b", 2, 3), lasting(cas("a", 1, "c", 4, 5, done=False)), got("c", 3, 6, 7)],
        (0, 1, 2, 3),
    ),
    "a write done before it was called": ([got("a", 1, 0, 1), put("a", 2, 3)], (0,)),
    "with one that is fine": (
        [put("x", 0, 1, key="fine"), put("a", 0, 1), got("x", 1, 2, 3, key="fine"), got(None, 0, 2, 3)],
        (1, 3),
    ),
}


@pytest.mark.parametrize("name", LEGAL)
def test_what_can_be_explained_is_linearizable(checker: Path, tmp_path: Path, name: str) -> None:
    picture = tmp_path / "picture.html"
    found = judged(checker, tmp_path, *LEGAL[name], picture=picture)
    assert (found.verdict, found.violations, found.undecided, picture.exists()) == ("ok", {}, (), False)
    counted = [one for one in LEGAL[name] if one.outcome == "ok" or (one.outcome == "unknown" and one.kind != "get")]
    assert (found.operations, found.keys) == (len(counted), len({one.key for one in LEGAL[name]}))


@pytest.mark.parametrize("name", ILLEGAL)
def test_what_cannot_be_explained_is_told_by_the_least_that_shows_it(checker: Path, tmp_path: Path, name: str) -> None:
    history, least = ILLEGAL[name]
    found = judged(checker, tmp_path, *history)
    assert (found.verdict, found.violations) == ("illegal", {"k": least})


def test_every_illegal_key_is_told_and_a_picture_shows_them_with_the_faults(checker: Path, tmp_path: Path) -> None:
    lost = [put("a", 0, 1), got(None, 0, 4, 5)]
    other = [replace(one, key="other", value=one.value and "lost-too") for one in lost]
    picture = tmp_path / "picture.html"
    found = judged(checker, tmp_path, *lost, *other, put("fine-value", 0, 1, key="fine"), picture=picture)
    assert list(found.violations) == ["k", "other"]
    text = picture.read_text()
    assert ("lost-too" in text, "fine-value" in text, "kill consul" in text) == (True, False, False)
    (tmp_path / "faults.jsonl").write_text('{"what": "kill consul on i-1", "start": 2, "end": 9, "step": {}}\n')
    check_history(checker, tmp_path / "history.jsonl", picture=picture, faults=tmp_path / "faults.jsonl")
    assert "kill consul on i-1" in picture.read_text()


def test_what_takes_too_long_is_undecided_unless_another_key_is_illegal(checker: Path, tmp_path: Path) -> None:
    # Each of these may have had an effect or not, in any order, and none explains the last one.
    hard = [lasting(put(f"v{number}", 0, 1, key="hard")) for number in range(40)]
    hard += [got(f"v{number}", number + 1, 10 + number, 10 + number, key="hard") for number in range(0, 40, 2)]
    hard += [got("nobody's", 99, 100, 101, key="hard")]
    found = judged(checker, tmp_path, *hard, limit=0.1)
    assert (found.verdict, found.undecided, found.violations) == ("unknown", ("hard",), {})
    # The small key needs microseconds of this limit.
    found = judged(checker, tmp_path, *hard, put("a", 0, 1), got(None, 0, 2, 3), limit=3)
    assert (found.verdict, found.undecided, list(found.violations)) == ("illegal", ("hard",), ["k"])


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"value": "a"}, 'operations 0 and 1 write the same value "a" to k'),
        ({"returned": 1}, "operation 1: returned before it was called"),
        ({"returned": None}, "operation 1: is ok, and never returned"),
        ({"kind": "increment"}, 'operation 1: the kind is "increment", not get, put, cas or delete'),
        ({"outcome": "fine"}, 'operation 1: the outcome is "fine", not ok, failed or unknown'),
        ({"value": None}, "operation 1: writes no value"),
        ({"key": ""}, "operation 1: has no key"),
    ],
)
def test_a_history_without_sense_is_refused(checker: Path, tmp_path: Path, changes: dict[str, Any], told: str) -> None:
    with pytest.raises(TestkitError, match=told):
        judged(checker, tmp_path, put("a", 0, 1), replace(put("b", 2, 3), **changes))


def test_a_file_that_cannot_be_read_is_told(checker: Path, tmp_path: Path) -> None:
    with pytest.raises(TestkitError, match=r"status 2: .*gone.jsonl: no such file"):
        check_history(checker, tmp_path / "gone.jsonl")
    (tmp_path / "broken.jsonl").write_text("\n")
    with pytest.raises(TestkitError, match=r"broken.jsonl, line 1: "):
        check_history(checker, tmp_path / "broken.jsonl")


def test_only_what_is_not_in_the_cache_needs_go(checker: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(golang, "find", lambda _: None)
    assert preflight(Cache()) == []
    assert get_checker(Cache(), print) == checker
    told = r"Go, to build linearizability-checker: install Go from https://go\.dev/dl"
    with pytest.raises(PreflightError, match=told):
        get_checker(Cache(tmp_path), print)
    assert list(tmp_path.iterdir()) == []


def test_another_source_is_built_anew(tmp_path: Path, checker: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(golang, "find", lambda _: None)
    for file in checker_module._MODULE.iterdir():
        (tmp_path / file.name).write_bytes(file.read_bytes() + b"\n")
    monkeypatch.setattr(checker_module, "_MODULE", tmp_path)
    assert [one.what for one in preflight(Cache())] == ["Go, to build linearizability-checker"]
