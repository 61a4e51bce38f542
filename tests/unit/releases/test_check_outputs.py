"""What was accepted before a failing health check had its output has to be renewed."""

from pathlib import Path

import pytest

from nomad_testkit.errors import Cause
from nomad_testkit.results.acceptances import Accepted, accepting, utc_today
from nomad_testkit.results.of_errors import from_cause
from nomad_testkit.results.result import Result
from nomad_testkit.results.verdict import judge

NOT_FOUND = "HTTP GET http://172.31.0.5:25000/wrong: 404 Not Found"


def failure(check: str, output: str) -> Result:
    seen = f"service shop: clients-0 (i-0a1b2c3d4e5f60718): check {check!r} is critical: {output}"
    return from_cause(Cause("check-failed", "ServiceHealthy shop"), seen)


@pytest.mark.parametrize("stored", ["values", "sentences"])  # 0.7 has stored the sentences
def test_an_acceptance_without_output_covers_no_other_and_asks_for_its_renewal(stored: str) -> None:
    earlier = failure("alive", "no output")
    values = getattr(earlier, stored)
    accepted = [Accepted(earlier.id, values, "known", file=Path("a.toml"), may_have_sentences=stored == "sentences")]
    assert accepting(earlier, accepted, utc_today()) == accepted
    for check, is_renewal in (("alive", True), ("ready", False)):
        (left,) = judge((), [failure(check, NOT_FOUND)], (), accepted, utc_today()).failures
        assert ("delete that entry, and accept it again" in left.remedy) == is_renewal


def test_an_acceptance_with_output_covers_no_other() -> None:
    known = failure("alive", NOT_FOUND)
    assert (
        accepting(failure("alive", "connection refused"), [Accepted(known.id, known.values, "known")], utc_today())
        == []
    )
