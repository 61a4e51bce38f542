"""`require` and `ask_every`: what is asked again, when a wait ends, and what its failure says."""

from dataclasses import replace
from typing import Any

import pytest
from support.cases.verdicts import Scripted
from support.fakes.recorded_cluster import recorded

from nomad_testkit.checks import Check, NodesReady, require
from nomad_testkit.cluster.check import Unanswered, ask_every
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, CheckFailed
from nomad_testkit.events import WaitEvent, listen
from nomad_testkit.wait import Broken, Deadline, Ok, Pending


def failure_of(*checks: Check[Any], **facts: Any) -> str:
    """Require checks of a cluster whose time is up, and give what is said of their failure."""
    with pytest.raises(CheckFailed) as failure:
        require(replace(recorded("healthy"), **facts), *checks, within=Deadline(0.0, lambda: 0.0))
    return str(failure.value)


def test_only_what_fails_is_asked_again_and_in_the_end_all_at_once() -> None:
    first, second = Scripted("a", [Ok("x")]), Scripted("b", [Pending("1"), Pending("2"), Ok("y")])
    seen: list[str] = []
    stop = listen(lambda event: seen.append(event.seen) if isinstance(event, WaitEvent) else None)
    require(recorded("healthy"), first, second)
    stop()
    assert seen == ["Scripted('b'): 1", "Scripted('b'): 2", ""]
    assert (first.asked, second.asked) == (["a"] * 2, ["b"] * 4)


def test_a_check_that_no_longer_holds_in_the_last_round_is_waited_for() -> None:
    first, second = Scripted("a", [Ok("x"), Pending("lost"), Ok("x")]), Scripted("b", [Pending("1"), Ok("y")])
    require(recorded("healthy"), first, second)
    assert first.asked == ["a"] * 4


def test_the_deadline_lists_every_check_that_fails_with_what_was_wanted_and_seen() -> None:
    checks = Scripted("a", [Pending("2 on i-1")]), Scripted("b", [Ok("y")]), Scripted("c", [Pending("none")])
    assert failure_of(*checks) == (
        "Scripted('a'): 2 on i-1, after 0 s (and 1 more)\n"
        "2 of 3 checks failed after 0.0 s and 1 try:\n"
        "- Scripted('a')\n    wanted: a as it should be\n    seen:   2 on i-1\n"
        "- Scripted('c')\n    wanted: c as it should be\n    seen:   none"
    )


def test_the_first_line_says_the_cause_with_the_names_of_hosts_alone() -> None:
    killed = "i-0c000000000000003"
    cluster = replace(recorded("failed-client"), names={killed: "clients-2"})
    with pytest.raises(CheckFailed) as failure:
        require(cluster, NodesReady(3), within=Deadline(0.0, lambda: 0.0))
    first, *_, seen = str(failure.value).splitlines()
    assert first == "NodesReady(3): 2 nodes are ready, clients-2 is down, after 0 s"
    assert seen == f"    seen:   2 nodes are ready, clients-2 ({killed}) is down"


def test_a_broken_check_ends_the_wait_and_alone_is_told() -> None:
    said = failure_of(Scripted("a", [Pending("not yet")]), Scripted("b", [Broken("no node has the memory")]))
    assert "1 of 2 checks failed" in said
    assert "seen:   no node has the memory\n    Waiting longer cannot help." in said
    assert "not yet" not in said


def test_rules_that_are_missing_are_told() -> None:
    rules = ["clients cannot reach servers on tcp 4647"]
    assert failure_of(Scripted("a", [Pending("no node")]), lacking=rules).endswith(
        "seen:   no node\nBlocked connections:\n- clients cannot reach servers on tcp 4647"
    )


def test_no_check_at_all_is_refused() -> None:
    with pytest.raises(CheckFailed, match="no check"):
        require(recorded("healthy"))


def test_all_hosts_that_do_not_answer_are_named() -> None:
    cluster = recorded("healthy")

    def question(host: Host) -> str:
        if host in cluster.servers[1:]:
            raise AgentApiError("nomad", "http://x", 500, "No cluster leader")
        return "fine"

    with pytest.raises(Unanswered) as failure:
        ask_every(cluster.servers, question)
    assert str(failure.value) == (
        "i-0a000000000000002 (172.31.32.12): nomad at http://x answered 500: No cluster leader; "
        "i-0a000000000000003 (172.31.48.13): nomad at http://x answered 500: No cluster leader"
    )


def test_the_first_line_of_a_wait_names_every_failing_check() -> None:
    checks = [Scripted(name, [Pending(f"{name} fails\n    since")]) for name in ("web", "api")]
    lines: list[str] = []
    with pytest.raises(CheckFailed):
        require(recorded("healthy"), *checks, within=0, on_pending=lines.append)
    first, *further = lines[0].splitlines()
    assert ("web fails" in first, "api fails" in first, further) == (True, True, ["    since"] * 2)
