"""`down` and `sweep`: what they destroy, forget and spare."""

from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import Mock

import pytest
from support.command_line import call, json_answer
from support.fakes.account_run import AccountTarget, left_up
from support.fakes.moto_account import RunInAccount, make_client

from nomad_testkit.cli import up
from nomad_testkit.errors import Ec2Error, TeardownError
from nomad_testkit.runs.run import Run
from nomad_testkit.sweep.destroy import sweep


def left_of(*runs: Run) -> list[int]:
    """Count what is left of each run."""
    return [len(RunInAccount(make_client, run.journal, run.run_id).left()) for run in runs]


@pytest.mark.parametrize("given", [["desk"], ["--name", "desk"], ["desk", "--name", "desk"], []])
def test_down_destroys_a_run_and_the_target_that_was_kept_for_it(given: list[str], account: AccountTarget) -> None:
    run = left_up("desk")
    assert left_of(run) == [3]
    outcome = f"{run.run_id} is destroyed: 3 resources"
    assert json_answer("down", *given) == {"run_id": run.run_id, "name": "desk", "outcome": outcome}
    assert (left_of(run), account.ended, Run.every()) == ([0], 1, [])


def test_down_leaves_a_target_up_that_others_are_in_or_that_was_never_kept(account: AccountTarget) -> None:
    run, other = left_up(), left_up()
    assert call("down", run.run_id).exit_code == 0
    assert Run.every() == [other]
    assert call("down", left_up(kept=False).run_id).exit_code == 0
    assert (left_of(run, other), account.ended) == ([0, 3], 0)


def test_down_refuses_a_run_that_is_in_use() -> None:
    run = left_up()
    lock = run.lock
    assert lock.try_acquire(shared=True)
    result = call("down", run.run_id)
    lock.release()
    assert (result.exit_code, "is in use" in result.stderr, left_of(run)) == (1, True, [3])


def test_what_ended_by_itself_or_created_nothing_is_forgotten(account: AccountTarget) -> None:
    account.gone = True
    run, empty = left_up(), Run.new()
    assert f"{run.run_id} has ended already" in call("down", run.run_id).stdout
    assert call("down", empty.run_id).stdout == f"{empty.run_id} had created nothing\n"
    assert Run.every() == []
    assert call("sweep").stdout == "there is nothing to destroy\n"


def test_an_embedded_ec2_that_does_not_end_is_an_error(account: AccountTarget, monkeypatch: pytest.MonkeyPatch) -> None:
    def end(_: AccountTarget) -> None:
        raise Ec2Error("its warden, process 7, did not end within 20 s")

    monkeypatch.setattr(AccountTarget, "end", end)
    result = call("down", left_up().run_id)
    assert (result.exit_code, result.stdout) == (1, "")
    assert "process 7, did not end" in result.stderr


def test_sweep_spares_runs_in_use_and_remembers_what_it_cannot_destroy(
    account: AccountTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    used, first, second = left_up(), left_up(), left_up()

    def refuse(client: Any, run_id: str, *more: Any, **options: Any) -> list[str]:
        if run_id == first.run_id:
            raise TeardownError(f"run {run_id} is not destroyed; left: i-1")
        return sweep(client, run_id, *more, **options)

    monkeypatch.setattr("nomad_testkit.provision.ec2.sweep", refuse)
    lock = used.lock
    assert lock.try_acquire()
    result = call("sweep")
    lock.release()
    assert (result.exit_code, left_of(used, first, second)) == (1, [3, 3, 0])
    assert "left: i-1" in result.stderr
    assert "1 of 2 clusters could not be destroyed" in result.stderr
    assert ({run.run_id for run in Run.every()}, account.ended) == ({used.run_id, first.run_id}, 0)


@pytest.mark.parametrize(
    ("options", "status", "said"),
    [
        ([], 0, "is in use and is not destroyed"),
        (["--wait", "10m", "--dry-run"], 0, "is in use and is not destroyed"),
        (["--wait", "1s"], 1, "is still in use after 1 s"),
    ],
)
def test_sweep_names_a_run_that_stays_in_use(options: list[str], status: int, said: str) -> None:
    run = left_up()
    lock = run.lock
    assert lock.try_acquire()
    result, answer = call("sweep", *options), json_answer("sweep")
    lock.release()
    assert (result.exit_code, left_of(run)) == (status, [3])
    assert f"{run.run_id} {said}" in result.output
    assert "nothing to destroy" not in result.output
    assert answer == {"runs": [], "in_use": [run.run_id]}


@pytest.mark.parametrize("how", [[], ["--older-than=1s", "--region=us-east-1", "--aws-account=123456789012"]])
def test_sweep_waits_for_a_run_and_destroys_what_it_leaves(how: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    later = datetime.now(UTC) + timedelta(hours=1)
    monkeypatch.setattr("nomad_testkit.sweep.lost_runs.datetime", Mock(wraps=datetime, now=lambda tz: later))
    run = left_up()
    lock = run.lock
    assert lock.try_acquire()
    monkeypatch.setattr("nomad_testkit.cli.sweep.say", lambda line: lock.release() if "waiting" in line else None)
    result = call("sweep", "--wait", "10m", *how)
    assert (result.exit_code, left_of(run)) == (0, [0])
    assert f"{run.run_id} is destroyed: 3 resources" in result.stdout


def test_an_interrupt_destroys_what_was_just_left_up() -> None:
    run = left_up()

    def interrupted() -> None:
        with up.left_up() as leave:
            leave(run.run_id)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupted()
    assert (left_of(run), Run.every()) == ([0], [])
