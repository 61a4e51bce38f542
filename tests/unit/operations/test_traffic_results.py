"""Which requests count as lost, in which step, and which hosts count as undrained."""

from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.cluster.answers import HostRef
from nomad_testkit.events import StepEvent
from nomad_testkit.operations.http_traffic.discovery import AllocationWatch, Endpoint, Undrained
from nomad_testkit.operations.http_traffic.results import Attempt, Results, unexcused
from nomad_testkit.operations.http_traffic.senders import NO_INSTANCE, Outcome

WEB = Endpoint("10.0.0.5", 8080)
DRAIN = StepEvent("nt-1", "drain clients-0", 12, 14, ("i-a",), drain=True)
REPLACE = StepEvent("nt-1", "replace clients-0", 10, 20, ("i-a",))
OTHER = StepEvent("nt-1", "replace clients-1", 15, 25, ("i-b",))
FAULT = StepEvent("nt-1", "terminate i-a", 10, 20, fault=True)


def results(*causes: tuple[float, str], steps: tuple[StepEvent, ...] = ()) -> Results:
    attempts = [Attempt(at, at, WEB, Outcome(cause, "", at), "i-a", "clients-0") for at, cause in causes]
    return Results(attempts, {(step.what, step.began): step for step in steps})


@pytest.mark.parametrize(
    ("at", "step"),
    [
        (5, ""),
        (11, "replace clients-0"),
        (13, "drain clients-0"),
        (16, "replace clients-0"),
        (22, "replace clients-1"),
        (30, "after replace clients-0"),
    ],
)
def test_a_loss_falls_in_the_innermost_step_of_its_host(at: float, step: str) -> None:
    assert [loss.step for loss in results((at, "refused"), steps=(DRAIN, REPLACE, OTHER)).losses] == [step]


@pytest.mark.parametrize(("last_listed", "lost"), [(None, 1), (9.0, 1), (40.0, 1), (7.0, 0)])
def test_a_request_that_the_sender_delayed_beyond_the_deregistration_is_no_loss(
    last_listed: float | None, lost: int
) -> None:
    found = results((10, "refused"))
    found.delisted = {WEB: last_listed} if last_listed else {}
    assert (len(found.measured), len(found.losses)) == (lost, lost)


@pytest.mark.parametrize(
    ("fault", "others", "lost"),
    [
        ("isolate i-s", [("i-t", "ok")], 0),
        ("isolate i-a", [("i-t", "ok")], 1),
        ("partition: i-s, i-t | i-a", [("i-a", "ok")], 1),
        ("partition: i-s, i-t | i-a", [("i-t", "ok"), ("i-t", "time-out")], 2),
    ],
)
def test_a_sender_that_a_fault_cut_off_loses_nothing(fault: str, others: list[tuple[str, str]], lost: int) -> None:
    found = results(steps=(StepEvent("nt-1", fault, 10, 20, fault=True),))
    for sender, cause in [("i-s", "time-out"), *others]:
        found.attempts.append(Attempt(12, 13, WEB, Outcome(cause, "", 12, sender), "i-a"))
    assert len(found.losses) == lost


def test_the_longest_gap_includes_both_ends() -> None:
    assert results((0, "ok"), (1, "5xx"), (4, "ok"), (5, "ok")).longest_gap == 4
    assert results((0, "ok"), (1, "ok"), (8, "5xx")).longest_gap == 7
    assert results((0, "5xx"), (3, "ok")).longest_gap == 3


def test_only_a_period_without_any_sender_is_blind() -> None:
    assert results((0, "unmeasured"), (4, "ok"), (8, "unmeasured"), (9, "unmeasured")).blindness() == ""
    blind = results((10, "unmeasured"), (16, "unmeasured"), steps=(FAULT,)).blindness()
    assert blind.startswith("nothing could be sent for 6 s, during terminate i-a")


def test_losses_in_a_drain_point_to_shutdown_delay() -> None:
    found = results((12.5, "refused"), (13, "refused"), (13.5, "ok"), (19, "refused"), steps=(DRAIN,))
    first, second, advice = found.explain(discovered=True)
    assert first == "2 refused at 10.0.0.5:8080 on clients-0, during drain clients-0"
    assert second == "1 refused at 10.0.0.5:8080 on clients-0, after drain clients-0"
    assert "shutdown_delay of 3 s or more" in advice
    assert [(one["count"], one["began"], one["ended"]) for one in found.outages()] == [(2, 12.5, 13), (1, 19, 19)]


@pytest.mark.parametrize(
    ("steps", "excused"),
    [((), False), ((REPLACE,), False), ((DRAIN,), False), ((FAULT,), True), ((REPLACE, FAULT), False)],
)
def test_only_a_deliberate_fault_excuses_an_allocation_that_was_not_moved(
    steps: tuple[StepEvent, ...], excused: bool
) -> None:
    assert bool(unexcused([Undrained("web.page[0]", "i-a", "clients-0")], results(steps=steps).steps)) != excused


@pytest.mark.parametrize(
    ("then", "undrained"),
    [
        ({}, True),  # Nomad has not missed the heartbeats yet
        ({"ClientStatus": "lost"}, True),
        (None, True),  # garbage-collected
        ({"ClientStatus": "lost", "DesiredTransition": {"Migrate": True}}, False),
        ({"ClientStatus": "complete"}, False),
        ({"JobType": "system"}, False),
        ({"NodeID": "b"}, False),
    ],
)
def test_an_allocation_that_went_down_with_its_host_is_found(then: dict[str, Any] | None, undrained: bool) -> None:
    row = {"ID": "1", "Name": "web.page[0]", "NodeID": "a", "JobType": "service", "ClientStatus": "running"}
    rows = [row, row | {"ID": "2", "ClientStatus": "lost"}]
    nodes = [{"ID": "a", "Name": "one", "Address": "10.0.0.5"}, {"ID": "b", "Name": "two", "Address": "10.0.0.6"}]
    nomad = SimpleNamespace(nodes=lambda: nodes, get=lambda *_, **__: rows)
    gone, running = HostRef("i-a", "10.0.0.5", "10.0.0.5"), HostRef("i-b", "10.0.0.6", "10.0.0.6")
    cluster: Any = SimpleNamespace(nomad=nomad, hosts=[running], former_hosts={})
    watch = AllocationWatch(cluster)
    watch.look()
    cluster.former_hosts["i-a"] = gone
    rows, nodes = [] if then is None else [row | then], nodes[1:]
    watch.look()
    assert watch.undrained(None, str) == [Undrained("web.page[0]", "i-a", "i-a")] * undrained
    assert watch.undrained({"another"}, str) == []


def test_a_drain_that_leaves_no_instance_gets_advice() -> None:
    assert "migrate.max_parallel" in results((13, NO_INSTANCE), steps=(DRAIN,)).explain(discovered=True)[-1]
