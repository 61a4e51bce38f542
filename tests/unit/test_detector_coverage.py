"""Which statements count as ways to fail, and when their coverage turns CI red."""

from typing import Any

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


@pytest.mark.parametrize(
    ("taken", "percent", "wrong"),
    [(9, 80.0, []), (8, 80.0, ["80% of its ways to fail"]), (9, 79.9, ["79.9% of its code"])],
)
def test_a_figure_below_its_floor_is_wrong(fake: Any, taken: int, percent: float, wrong: list[str]) -> None:
    ways = {f"a.py:{line}": line < taken for line in range(10)}
    fake(detector_coverage, FLOORS={"audit": (90, 80)}, ways_of=lambda *_: ways)
    found = detector_coverage.report(stub(report=lambda **_: percent))
    assert [part in line for part, line in zip(wrong, found, strict=True)] == [True] * len(wrong)
