"""CI runs a test for each claim of the security page."""

import re
from pathlib import Path

import pytest
import reference_pages
from support.running.ci_selection import selected_in_ci

pytestmark = pytest.mark.ci

ROOT = Path(__file__).parents[2]


def claims() -> dict[str, list[str]]:
    """Return the tests of each claim."""
    lines = (reference_pages.TABLES / "security.md").read_text().partition("## What is masked")[0].splitlines()
    rows = [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")]
    return {claim: re.findall(r"`([^`]+)`", named) for claim, named in rows if claim != "claim"}


def test_each_claim_names_tests_that_are_there() -> None:
    assert len(claims()) > 20
    for claim, tests in claims().items():
        assert tests, f"it names no test: {claim}"
        for path, _, name in (test.partition("::") for test in tests):
            assert re.search(rf"^ *def {name}\(", (ROOT / path).read_text(), re.MULTILINE), f"{path}::{name}"


def test_ci_runs_a_test_of_each_claim() -> None:
    in_ci = selected_in_ci([test for tests in claims().values() for test in tests])
    assert [claim for claim, tests in claims().items() if in_ci.isdisjoint(tests)] == []
