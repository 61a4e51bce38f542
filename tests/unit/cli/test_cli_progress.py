"""`up` and `down` show steps and long waits, as pytest does."""

import itertools
import logging
from typing import Any

import pytest
from support.command_line import call
from support.fakes.account_run import AccountTarget, left_up

from nomad_testkit.cli.group import progress
from nomad_testkit.deployment import log_progress, teardown
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

LINES = ["a step", "waiting for `tofu`, at most 840 s more: aws_lb.web: Still working"]


def work_slowly(*_: Any, **__: Any) -> list[str]:
    logging.getLogger("nomad_testkit.provision.terraform").info("a step")
    answers: list[Ok[list[str]] | Pending] = [Ok([]), Pending("aws_lb.web: Still working")]
    clock = itertools.count(0, 20)
    return wait_until("`tofu`", answers.pop, deadline=Deadline(900, clock.__next__), sleep=lambda _: None)


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_progress, "SILENT_SECONDS", 0)


def test_the_progress_of_up_has_steps_and_waits(capsys: pytest.CaptureFixture[str]) -> None:
    with progress():
        work_slowly()
    work_slowly()
    assert capsys.readouterr().err.splitlines() == [f"nomad_testkit: {line}" for line in LINES]


def test_down_shows_steps_and_waits_on_standard_error(account: AccountTarget, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(teardown, "destroy", work_slowly)
    run = left_up()
    result = call("down", run.run_id)
    assert result.stderr.splitlines()[:2] == LINES
    assert result.stdout == f"{run.run_id} is destroyed: 0 resources\n"
