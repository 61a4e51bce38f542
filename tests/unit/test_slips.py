"""An asserted check or negative verdict fails, and the idioms of code that creates verdicts keep their meaning."""

import unittest
from dataclasses import dataclass
from typing import Any

import pytest
from support.fakes.recorded_cluster import recorded

from nomad_testkit.checks import Broken, Check, Leader, Ok, Pending, RaftPeers
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.errors import UsageError, WaitTimeout, did_you_mean
from nomad_testkit.wait import wait_until


def problem() -> Any:
    return Pending("no luck")


@dataclass(frozen=True)
class WithOr(Check[None]):
    wanted = "luck"

    def observe(self, cluster: object) -> None:
        return None

    def judge(self, observed: None) -> Any:
        return problem() or Ok("fine")


def test_asserting_a_check_fails_with_the_right_spelling() -> None:
    with pytest.raises(UsageError, match=r"write nomad_cluster.require\(RaftPeers\(99\)\)"):
        assert RaftPeers(99)
    with pytest.raises(UsageError):
        assert all(
            [Leader(), WithOr()],
        )
    with pytest.raises(UsageError):
        unittest.TestCase().assertTrue(Leader())  # noqa: PT009
    with pytest.raises(UsageError):
        exec("assert check", {"check": Leader()})


def test_an_optional_check_is_still_true() -> None:
    chosen = list(filter(None, [None, Leader()]))
    assert chosen == [Leader()]


class WithOwnVerdict(WithOr):
    def verdict(self, cluster: object) -> Any:
        return Broken("no luck")


def test_only_what_verdict_returns_is_false() -> None:
    cluster = recorded("batch-complete")
    true = [Ok(""), Pending("x"), Broken("x"), WithOr().judge(None)]
    false = [NotLookedAt("x"), WithOr().verdict(cluster), WithOwnVerdict().verdict(cluster)]
    truths = list(map(bool, true)), list(map(bool, false))
    assert truths == ([True] * 4, [False] * 3)


def test_a_verdict_does_not_change_the_constant_that_a_judge_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    constant = Pending("no luck")
    monkeypatch.setattr(WithOr, "_look_if_possible", lambda *_: constant)
    assert not WithOr().verdict(recorded("batch-complete"))
    assert wait_until("its truth", lambda: bool(constant), within=0)


def test_asserting_a_problem_fails_with_the_right_spelling() -> None:
    with pytest.raises(UsageError, match=r"write `assert isinstance\(result, Ok\)` or `assert problem is None`"):
        assert problem()
    with pytest.raises(UsageError):
        assert not Broken("no luck")
    with pytest.raises(UsageError):
        assert all([Ok(""), WithOr().judge(None)])
    exec("chosen = problem or None", {"problem": problem()})  # as at a prompt, which has no source


def test_or_does_not_drop_the_problem_of_a_judge_or_a_probe() -> None:
    cluster = recorded("batch-complete")
    assert WithOr().verdict(cluster) == WithOr().judge(None) == Pending("no luck")
    with pytest.raises(WaitTimeout, match="no luck"):
        wait_until("luck", lambda: problem() or Ok(None), within=0)


def test_a_verdict_is_false_in_a_probe_too() -> None:
    cluster = recorded("batch-complete")
    with pytest.raises(WaitTimeout):
        wait_until("all checks", lambda: all(check.verdict(cluster) for check in [WithOr()]), within=0)


def test_the_beginning_of_a_long_name_suggests_it() -> None:
    assert did_you_mean("num", ["num_nomad_servers", "ami_id"]) == "; did you mean num_nomad_servers?"
