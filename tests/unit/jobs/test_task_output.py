"""A task has "no output" only if it has printed nothing."""

from typing import Any

import pytest
from support.detectors.case import stub

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.task_output import failed_outputs, read_output

READ = 1 << 15
STATE = {"Failed": True, "StartedAt": "2027-01-01T00:00:00Z", "Events": [{"Type": "Terminated"}]}
LISTED = {"ID": "a", "JobID": "j", "Namespace": "default", "TaskGroup": "g", "ModifyIndex": 1, "ClientStatus": "failed"}
NO_LOG = AgentApiError("nomad", "url", 404, "log entry not found")


def nomad_with(answer: str | Exception) -> Any:
    return stub(**{"in_namespace.return_value.logs.side_effect": [answer, ""]})


@pytest.mark.parametrize(
    ("answer", "status", "end"),
    [
        pytest.param("x" * READ, "failed", "(a line of more than 32 KiB, which is not shown)", id="one word"),
        pytest.param("x" * READ + "\n", "failed", "which is not shown)", id="one word and a newline"),
        pytest.param("row " * READ + "is bad, password=hunter22", "failed", "is bad, password=(hidden)", id="one line"),
        pytest.param("22" + " " * READ, "failed", "which is not shown)", id="the end of a secret"),
        pytest.param("x" * READ + "\nit is bad", "failed", "it is bad", id="a whole line"),
        pytest.param("\0\0\0", "failed", "(only control characters)", id="binary"),
        pytest.param(NO_LOG, "failed", "(its output cannot be read: log entry not found)", id="an error"),
        pytest.param("unasked", "lost", "(its output cannot be read: its client does not respond)", id="lost"),
    ],
)
def test_output_that_is_huge_or_unreadable_is_told(answer: str | Exception, status: str, end: str) -> None:
    [output] = failed_outputs(nomad_with(answer), [LISTED | {"ClientStatus": status, "TaskStates": {"t": STATE}}])
    assert output.cause.endswith(end)


@pytest.mark.parametrize(("answer", "state"), [("\n", STATE), (NO_LOG, {})], ids=["silent", "never started"])
def test_a_task_may_have_no_output(answer: str | Exception, state: dict[str, Any]) -> None:
    assert read_output(nomad_with(answer), LISTED | {"TaskStates": {"t": state}}, "t") is None
