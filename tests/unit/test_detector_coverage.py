"""Which statements count as ways to fail, and when coverage turns CI red."""

from typing import Any

import pytest
from support.detectors.case import stub
from support.running import detector_coverage
from support.running.ways_to_fail import ways_in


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
