"""A bundled test shows its steps and its long waits while it runs."""

import pytest
from support.fakes.fake_clusters import run

pytestmark = pytest.mark.ci

STEPS = """
import itertools, logging, threading
from nomad_testkit.deployment import log_progress
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

def wait(what):
    answers, clock = iter([Pending("2 of 3"), Ok(None)]), itertools.count(0, 20)
    wait_until(what, answers.__next__, deadline=Deadline(900, clock.__next__), sleep=lambda _: None)

def test_long(monkeypatch):
    monkeypatch.setattr(log_progress, "SILENT_SECONDS", 1e9)
    logging.getLogger("nomad_testkit.operations.rollout").info("replace servers-0")
    wait("what follows a line")
    monkeypatch.setattr(log_progress, "SILENT_SECONDS", 0)
    wait("a leader")
    thread = threading.Thread(target=wait, args=["something in the background"])
    thread.start()
    thread.join()
"""


@pytest.mark.parametrize(
    ("path", "options", "shown"),
    [
        (
            "nomad_testkit/suite/test_long",
            (),
            ["replace servers-0", "waiting for a leader, at most 840 s more: 2 of 3"],
        ),
        ("nomad_testkit/suite/test_long", ("-q",), []),
        ("test_of_a_user", (), []),
    ],
)
def test_steps_and_waits_are_shown(pytester: pytest.Pytester, path: str, options: list[str], shown: list[str]) -> None:
    result = run(pytester, str(pytester.makepyfile(**{path: STEPS})), *options)
    result.assert_outcomes(passed=1)
    prefix = "nomad_testkit: "
    assert [line.removeprefix(prefix) for line in result.outlines if line.startswith(prefix)] == shown
