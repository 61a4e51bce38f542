"""The clients at work, the sequence of faults, and the verdict of a check; the checker has its own tests."""

import re
import shlex
import threading
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any, cast
from unittest.mock import Mock

import pytest
from support.fakes.kv_stores import Interrupted, MemoryStore
from support.fakes.local_server import QuietHandler, serving
from support.labs.kv_lab import CHECK, QUICK, Lab, without_pauses  # noqa: F401

from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.errors import AgentApiError, CheckFailed, FaultError, UsageError, WaitTimeout
from nomad_testkit.faults import Fault
from nomad_testkit.faults.linearizability import FaultStep, sequence, steps
from nomad_testkit.faults.linearizability.checker import Judgement
from nomad_testkit.faults.linearizability.history import OperationHistory
from nomad_testkit.faults.linearizability.kv_clients import read_everything, run_clients, without_effect
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

# -- clients


def work(store: MemoryStore, operations: int = 400, **how: Any) -> OperationHistory:
    history, servers = OperationHistory(), [store.server(name) for name in "abc"]

    def probe() -> Ok[None] | Pending:
        done = len(history.operations)
        return Ok(None) if done >= operations else Pending(f"{done} operations")

    with run_clients(servers, history, **{"prefix": "test", "seed": 1, "reads": "consistent", **how}):
        wait_until(f"{operations} operations", probe, deadline=Deadline.after(120), interval=0.01)
    assert read_everything(servers, history)
    return history


def test_a_client_without_an_answer_goes_on_as_another_process() -> None:
    history = work(Interrupted())
    unknown = [one for one in history.operations if one.outcome == "unknown"]
    assert unknown
    assert {one.returned for one in unknown} == {None}
    for one in unknown:
        assert not [other for other in history.operations if other.process == one.process and other.call > one.call]


def failing(monkeypatch: pytest.MonkeyPatch, error: Exception) -> MemoryStore:
    """Make a store that raises an error whenever it is read."""
    store = MemoryStore()
    monkeypatch.setattr(store, "read", Mock(side_effect=error))
    return store


def test_a_last_read_without_an_answer_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    store, silent = MemoryStore(), failing(monkeypatch, AgentApiError("consul", "memory", 500, "No cluster leader"))
    history = work(store)
    assert not read_everything([store.server("a"), silent.server("b")], history)
    assert read_everything([store.server("a"), store.server("b")], history)


@pytest.mark.parametrize(
    ("status", "message", "none"),
    [
        (500, "No cluster leader", True),
        (500, "rpc error making call: No cluster leader", True),
        (500, "Raft leader not found in server lookup mapping", True),
        (500, "rpc error getting client: failed to get conn: dial tcp 172.31.0.4:8300: i/o timeout", True),
        (403, "Permission denied", True),
        (500, "rpc error making call: EOF", False),
        (500, "rpc error making call: leadership lost while committing log", False),
        (500, "node is not the leader", False),
        (None, "no answer in time", False),
    ],
)
def test_only_what_was_never_passed_on_has_no_effect(status: int | None, message: str, none: bool) -> None:
    assert without_effect(AgentApiError("consul", "http://127.0.0.1:8500", status, message)) is none


class HangingUp(QuietHandler):
    def do_PUT(self) -> None:
        self.close_connection = bool(self.body())


def test_a_refused_connection_has_no_effect_and_a_lost_one_may() -> None:
    with serving(HangingUp) as port, pytest.raises(AgentApiError) as lost:
        ConsulClient(f"http://127.0.0.1:{port}").put_key("key", "value")
    with pytest.raises(AgentApiError, match="connection refused") as refused:
        ConsulClient(f"http://127.0.0.1:{port}").put_key("key", "value")
    assert (without_effect(lost.value), without_effect(refused.value)) == (False, True)


# -- sequences of faults


def test_a_seed_stands_for_one_sequence() -> None:
    def first(seed: int, servers: int = 3) -> list[FaultStep]:
        return list(islice(steps(seed, servers), 50))

    assert first(7) == first(7)
    assert first(7) != first(8)
    # Literal values, since an old failure's seed has to replay it with a newer Python, too.
    assert first(7)[:2] == [
        FaultStep("stop", 0, pause=2.13, lasts=1.83),
        FaultStep("kill all", 0, pause=1.96, lasts=5.59),
    ]
    assert {step.kind for step in first(1) + first(2) + first(3)} == set(sequence.KINDS)
    assert {step.server for step in first(1)} == {0, 1, 2}
    assert {step.kind for step in first(1, servers=1)} == set(sequence.ALONE)
    for step in first(1) + first(2, servers=5):
        step.check(5)
    with pytest.raises(UsageError, match="expected a kind of fault for 1 servers, one of kill, kill all, stop, freeze"):
        FaultStep("partition", 0, **QUICK).check(1)


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> Lab:
    """With a checker that accepts every history; the real one needs Go, and is tested in tests/hosts/tools."""
    monkeypatch.setattr(f"{CHECK}.get_checker", lambda *_: Path("checker"))
    monkeypatch.setattr(f"{CHECK}.check_history", lambda *_, **__: Judgement("ok", 3, 100, {}, (), 0.1))
    return Lab(MemoryStore())


def test_every_kind_of_fault_hits_the_server_of_its_role_and_is_undone(lab: Lab) -> None:
    done = lab.carry_out([FaultStep(kind, number % 3, **QUICK) for number, kind in enumerate(sequence.KINDS)])
    assert [one.what for one in done] == [
        "partition: i-10 is cut off from i-9, i-11",
        "partition: i-9 no longer reaches i-10, i-11",
        "partition: i-10, i-9 no longer reaches i-11",
        "partition: i-10 is cut off from i-9",
        "kill consul on i-9",
        "kill consul on i-11, i-10, i-9",
        "stop consul on i-10",
        "freeze consul on i-9",
        "lose 30.0% of what i-11 gets from the cluster",
        "throttle what i-10 gets from the cluster to 20 kB/s",
    ]
    assert lab.lines == [line for one in done for line in (one.what, "undone")]
    assert [(one.start, one.there, one.undoing, one.end) for one in done[:2]] == [(0, 1, 2, 3), (4, 5, 6, 7)]


def test_no_fault_begins_after_the_deadline_or_without_a_leader(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    def counted() -> Iterator[FaultStep]:
        while True:
            yield FaultStep("kill", 0, **QUICK)
            now[0] += 1.0

    now = [0.0]
    assert len(lab.carry_out(counted(), Deadline(2.5, lambda: now[0]))) == 3
    monkeypatch.setattr(sequence, "LEADER_WITHIN", 0.01)
    lab.hosts[0].leader = ""
    lab.lines.clear()
    with pytest.raises(WaitTimeout, match="the servers to agree on a leader"):
        lab.carry_out([FaultStep("kill", 0, **QUICK)])
    assert lab.lines == []


# -- the check


def test_what_is_undecided_is_no_success(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    undecided = Judgement("unknown", 3, 100, {}, ("k/0-0",), 60.0)
    monkeypatch.setattr(f"{CHECK}.check_history", lambda *_, **__: undecided)
    with pytest.raises(CheckFailed, match="could not be decided for 1 of 3 keys within 60 s, so nothing is") as caught:
        lab.check()
    assert str(caught.value).endswith("\nTo replay it: --nomad-fault-seed 42 --nomad-fault-time 0.2")


def test_a_sequence_without_a_fault_proves_nothing(lab: Lab) -> None:
    with pytest.raises(CheckFailed, match="no fault was made; give more seconds, so nothing"):
        lab.check(seconds=1e-9)
    assert lab.check(sequence=()).faults == []


def test_writes_without_an_answer_prove_nothing(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise AgentApiError("consul", "memory", 500, "leadership lost")

    monkeypatch.setattr(lab.store, "write", fail)
    with pytest.raises(CheckFailed, match=r"no write of \d+ operations was acknowledged, so nothing is proven"):
        lab.check()


def test_a_fault_that_cannot_be_made_ends_the_clients_and_leaves_the_record(
    lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(repairs: object) -> None:
        raise FaultError("no nft")

    monkeypatch.setitem(cast("Any", sequence.KINDS), "kill", lambda *_: Fault("kill consul", refuse))
    with pytest.raises(FaultError, match="no nft"):
        lab.check(artifacts=tmp_path)
    assert not [one for one in threading.enumerate() if one.name.startswith("nomad-testkit-kv")]
    (folder,) = (tmp_path / lab.cluster.run_id).iterdir()
    assert (folder / "history.jsonl").read_text()


@pytest.mark.parametrize(
    ("how", "why"),
    [
        ({"seconds": 0}, "seconds: found 0; expected a number above 0"),
        ({"seconds": float("nan")}, "seconds: found nan"),
        ({"limit": 0}, "limit: found 0; expected a number above 0"),
        ({"reads": "linearizable"}, "reads: found 'linearizable'; expected one of consistent, default, stale"),
        ({"sequence": [FaultStep("flood", 0, **QUICK)]}, "kind='flood'.*kind of fault for 3 servers, one of partition"),
        ({"sequence": [FaultStep("kill", 3, **QUICK)]}, r"server=3.*expected 0, the leader, to 2"),
        ({"sequence": [FaultStep("kill", 0, pause=-1, lasts=0)]}, r"pause=-1.*expected seconds from 0"),
    ],
)
def test_bad_input_is_refused_at_once(lab: Lab, how: dict[str, Any], why: str) -> None:
    with pytest.raises(UsageError, match=why):
        lab.check(**how)
    assert (lab.lines, lab.store.asked) == ([], [])


# -- the fixtures


@pytest.fixture
def project(pytester: pytest.Pytester) -> pytest.Pytester:
    pytester.makepyfile(
        test_some="""
        import pytest

        @pytest.mark.parametrize("number", [1, 2])
        def test_fails(nomad_fault_seed, nomad_fault_replay, nomad_settings, number):
            assert nomad_settings.fault_seed in (None, nomad_fault_seed)
            raise AssertionError(f"seed {nomad_fault_seed}, to replay: {nomad_fault_replay}")
        """
    )
    return pytester


@pytest.mark.ci
@pytest.mark.parametrize("args", [(), ("-n", "1")])
def test_a_fresh_seed_is_shown_and_its_command_replays_it(project: pytest.Pytester, args: tuple[str, ...]) -> None:
    result = project.runpytest_subprocess("test_some.py", *args, "--nomad-fault-time", "5", "-k", "1")
    text = str(result.stdout)
    (seed,) = set(re.findall(r"the seed of the faults is (\d+); --nomad-fault-seed \1 replays them", text))
    (replay,) = set(re.findall(r"^E +AssertionError: seed \d+, to replay: (.*)$", text, re.MULTILINE))
    words = shlex.split(replay)
    assert (words[0], "test_some.py" in words) == ("pytest", False)
    test = f"{project.path / 'test_some.py'}::test_fails[1]"
    assert words[-5:] == [test, "--nomad-fault-seed", seed, "--nomad-fault-time", "5"]
    if args:
        return
    again = str(project.runpytest_subprocess(*words[1:]).stdout)
    assert f"AssertionError: seed {seed}, to replay: " in again
    assert "test_fails[2]" not in again
    assert "the seed of the faults" not in again
