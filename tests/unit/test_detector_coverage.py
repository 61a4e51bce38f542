"""Which statements count as ways to fail, and when coverage turns CI red."""

from typing import Any

import coverage_floors
import detector_coverage
import pytest
from detectors.case import stub
from ways_to_fail import ways_in


@pytest.mark.parametrize(
    ("statement", "are_certain"),
    [
        ("return Broken('it is dead')", [True]),
        ("return Outcome(FAILS, why)", [True]),
        ("return Outcome(WORKS, why)", []),
        ("return Ok('') if a else Pending('it starts')", [False]),
        ("yield 'swap is on'", [True]),
    ],
)
def test_a_way_to_fail_counts_only_as_a_statement_of_its_own(statement: str, are_certain: list[bool]) -> None:
    assert [way.is_certain for way in ways_in(f"def judge():\n    {statement}", has_rules=True)] == are_certain


def test_a_way_to_fail_that_no_test_takes_is_wrong(fake: Any) -> None:
    fake(detector_coverage, DETECTORS=("audit",), ways_of=lambda *_: {"a.py:1": True, "a.py:2": False})
    assert [line.partition(";")[0] for line in detector_coverage.report(stub())] == ["no test takes a.py:2"]


@pytest.mark.parametrize(
    ("floors", "percent", "wrong"),
    [
        ({"audit": 80}, 80.0, []),
        ({"audit": 80}, 79.9, ["79.9% of its code, expected 80%"]),
        ({}, 100, ["add its floor"]),
    ],
)
def test_a_figure_below_its_floor_is_wrong(fake: Any, floors: dict[str, int], percent: float, wrong: list[str]) -> None:
    fake(coverage_floors, FLOORS=floors, packages=lambda: {"audit": []})
    found = coverage_floors.report(stub(report=lambda **_: percent))
    assert [part in line for part, line in zip(wrong, found, strict=True)] == [True] * len(wrong)
