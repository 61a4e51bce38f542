"""A probe that Nomad keeps replacing has failed, although its newest allocation is pending."""

from typing import Any

import pytest

from nomad_testkit.checks import probe_tasks
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.wait import Broken, Ok, Pending


@pytest.mark.parametrize(
    ("failures", "newest", "kind"), [(1, "pending", Pending), (2, "pending", Broken), (2, "running", Ok)]
)
def test_two_failures_end_the_wait(failures: int, newest: str, kind: type, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(probe_tasks, "with_confinement", lambda _, broken: broken)
    monkeypatch.setattr(probe_tasks, "_stderr_of", lambda *_: "")
    failed = [ParsedAllocation("a", "a", "docker", "node", "stop", "failed", "Driver Failure")] * failures
    last = ParsedAllocation("b", "a", "docker", "node", "run", newest, "", created=1)
    unused: Any = None
    assert isinstance(probe_tasks.task_state(unused, unused, unused, [*failed, last], "running"), kind)
