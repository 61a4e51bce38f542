from collections.abc import Callable, Iterator
from typing import Any

import pytest
from support.fakes.fake_clock import Clock

from nomad_testkit.checks import Leader
from nomad_testkit.errors import BrokenError, Cause, DeployError, JobError, UsageError, WaitTimeout
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until


@pytest.fixture
def time() -> Clock:
    return Clock()


@pytest.fixture
def wait(time: Clock) -> Callable[..., Any]:
    """Wait in a time that passes at once."""

    def wait(what: str, probe: Callable[[], Any], seconds: float = 60, **how: Any) -> Any:
        return wait_until(what, probe, deadline=Deadline.after(seconds, clock=time), sleep=time.sleep, **how)

    return wait


def test_a_child_never_outlives_its_parent(time: Clock) -> None:
    parent = Deadline.after(10, clock=time)
    assert parent.child(3).remaining() == 3
    assert parent.child(30).remaining() == 10
    time.now += 11
    assert parent.child(3).passed


def test_ok_at_once_needs_no_time(wait: Callable[..., Any]) -> None:
    assert wait("x", lambda: Ok("value"), 0) == "value"


def test_it_ends_when_the_condition_holds(time: Clock, wait: Callable[..., Any]) -> None:
    end = time.now + 5
    assert wait("x", lambda: Ok(time.now) if time.now >= end else Pending("early"), interval=1) == end


def test_broken_ends_it_at_once(time: Clock, wait: Callable[..., Any]) -> None:
    with pytest.raises(BrokenError) as caught:
        wait("a leader", lambda: Broken("the unit failed"), where="i-1")
    assert str(caught.value) == "waited for a leader on i-1; it can no longer come: the unit failed (after 0.0 s)"
    assert time.now == Clock.now


def test_a_time_out_tells_everything(wait: Callable[..., Any]) -> None:
    with pytest.raises(WaitTimeout) as caught:
        wait("3 peers", lambda: Pending("1 peer"), 3, where="i-1", interval=1)
    assert str(caught.value) == "waited for 3 peers on i-1; last seen: 1 peer (after 3.0 s and 4 tries)"


def test_a_slow_probe_gets_a_last_try_after_the_deadline(time: Clock, wait: Callable[..., Any]) -> None:
    answers: Iterator[Ok[str] | Pending] = iter([Pending("no"), Ok("yes")])

    def probe() -> Ok[str] | Pending:
        time.now += 10
        return next(answers)

    assert wait("x", probe, 5) == "yes"


def test_progress_is_told_once_for_each_new_thing(wait: Callable[..., Any]) -> None:
    seen: list[str] = []
    answers = iter([Pending("a"), Pending("a"), Pending("b"), Ok(None)])
    wait("x", lambda: next(answers), on_pending=seen.append)
    assert seen == ["a", "b"]


def test_looks_become_rarer_up_to_the_longest_pause() -> None:
    pauses: list[float] = []
    answers = iter([Pending("no")] * 6 + [Ok(1)])
    deadline = Deadline.after(60)
    wait_until("it", lambda: next(answers), deadline=deadline, interval=0.2, longest=0.6, sleep=pauses.append)
    assert pauses == pytest.approx([0.2, 0.3, 0.45, 0.6, 0.6, 0.6])


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        (Pending("no", Cause("absent", "nomad")), Cause("absent", "nomad")),
        (Broken("no", (Cause("failed"), Cause("failed"))), Cause("failed")),
        (Pending("no"), Cause("timeout", "clients-# (#)")),
        (Broken("no"), Cause("broken", "clients-# (#)")),
    ],
)
def test_the_cause_reaches_an_error_that_wraps_the_wait(
    wait: Callable[..., Any], answer: Pending | Broken, cause: Cause
) -> None:
    with pytest.raises((WaitTimeout, BrokenError)) as waited:
        wait("clients-3 (i-0a1b2c3d4e5f60718)", lambda: answer)
    wrapping, unrelated = DeployError("wraps it"), DeployError("a teardown that fails too")
    wrapping.__cause__ = unrelated.__context__ = waited.value
    assert (waited.value.causes, wrapping.causes, unrelated.causes) == ((cause,), (cause,), ())


def test_a_plain_condition_ends_the_wait_with_its_first_true_value(wait: Callable[..., Any]) -> None:
    assert wait("a list", iter([None, False, 0, [], ["a"], ["b"]]).__next__) == ["a"]
    assert wait_until("the truth", lambda: True) is True


def test_a_time_out_shows_the_last_value() -> None:
    with pytest.raises(WaitTimeout, match=r"waited for a full moon; last seen: \[\] "):
        wait_until("a full moon", list, within=0)


@pytest.mark.parametrize(("is_transient", "kind"), [(True, WaitTimeout), (False, JobError)])
def test_only_a_transient_error_of_a_job_is_waited_out(
    wait: Callable[..., Any], is_transient: bool, kind: type[Exception]
) -> None:
    def read() -> None:
        error = JobError("no such file")
        error.is_transient = is_transient
        raise error

    with pytest.raises(kind, match="no such file"):
        wait("a file", read)


@pytest.mark.parametrize(
    ("value", "remedy"),
    [
        ("text".upper, "call it"),
        ((False for _ in "a"), "use all"),
        (filter(None, []), "return a list"),
        (CommandResult(1, "", ""), "compare its status"),
        (Leader(), "give it to require"),
    ],
    ids=["method", "generator", "iterator", "result", "check"],
)
def test_a_value_that_is_always_true_is_refused(value: object, remedy: str) -> None:
    with pytest.raises(UsageError, match=f"which is always true; .*{remedy}"):
        wait_until("anything", lambda: value)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"probe": True}, "then a function such as a lambda"),
        ({"within": "30s"}, "within='30s': expected seconds"),
        ({"within": -1}, "expected seconds, 0 or more"),
        ({"within": 1, "deadline": Deadline(0)}, "found both"),
    ],
)
def test_wrong_arguments_are_refused(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        wait_until("anything", **{"probe": lambda: True, **arguments})
