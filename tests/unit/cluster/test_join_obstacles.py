"""When a wait for agents ends because the cloud keeps them apart."""

from collections.abc import Sequence
from typing import Any
from unittest.mock import Mock

import pytest
from support.fakes.fake_clock import Clock

from nomad_testkit.agents.agent import Agent
from nomad_testkit.cluster import join_obstacles
from nomad_testkit.cluster.join_obstacles import LOOK_SECONDS, JoinObstacles
from nomad_testkit.cluster.log_lines import parse
from nomad_testkit.errors import WaitTimeout
from nomad_testkit.wait import Broken, Deadline, Pending, wait_until

CLOSED = "clients cannot reach servers on tcp 4647"
DENIAL = (
    "UnauthorizedOperation: arn:aws:sts::1:assumed-role/web/i-1 is not authorized to perform: ec2:DescribeInstances"
)
REFUSED = f"[ERROR] agent.joiner: discover-aws: {DENIAL}"
FOUND = "[INFO] agent.joiner: discover-aws: Instance i-2 has private ip 10.0.0.2"


def ending(
    monkeypatch: pytest.MonkeyPatch,
    rules: Sequence[str] = (),
    log: Sequence[str] = (),
    user_data: str = "active",
    embedded: bool = True,
    seen: str = "a client is missing",
    looks: int = 5,
    config: dict[str, Any] | None = None,
) -> Broken | None:
    monkeypatch.setattr(join_obstacles, "missing_rules", lambda *_, **__: rules)
    monkeypatch.setattr(join_obstacles, "last_messages", lambda *_: list(map(parse, log)))
    host, clock = Mock(known_agents={}, unit_state=lambda _: Mock(active=user_data)), Clock()
    host.instance_id = "i-1"
    host.survey.return_value = {"consul": Agent("consul", pid=0 if config else 7)}
    host.connect_through_shell.return_value.agent.return_value = {"config": config}
    cluster = Mock(hosts=[host], agents=["nomad"], nomad_servers=[host], has=lambda _: embedded)
    watch = JoinObstacles(cluster, "clients ready", clock)
    for look in range(looks):
        clock.sleep(LOOK_SECONDS)
        if isinstance(verdict := watch.applied_to(Pending(seen.format(look)), [host]), Broken):
            return verdict
    return None


@pytest.mark.parametrize(
    ("rules", "log", "reason"),
    [([CLOSED], [], CLOSED), ([], [REFUSED], "UnauthorizedOperation: role web may not ec2:DescribeInstances")],
)
def test_a_lasting_obstacle_ends_the_wait_with_the_causes_of_a_time_out(
    monkeypatch: pytest.MonkeyPatch, rules: list[str], log: list[str], reason: str
) -> None:
    with pytest.raises(WaitTimeout) as late:
        wait_until("clients ready", lambda: Pending(""), deadline=Deadline.after(0))
    broken = ending(monkeypatch, rules, log)
    assert broken is not None
    assert (broken.reason, broken.causes) == (f"{reason}; a client is missing", late.value.causes)


@pytest.mark.parametrize(
    "case",
    [
        pytest.param({}, id="no obstacle"),
        pytest.param({"rules": [CLOSED], "looks": 4}, id="another way may still work"),
        pytest.param({"rules": [CLOSED], "user_data": "activating"}, id="user data may open it"),
        pytest.param({"rules": [CLOSED], "embedded": False}, id="a real account"),
        pytest.param({"rules": [CLOSED], "seen": "{} are ready"}, id="progress"),
        pytest.param({"log": [REFUSED, *[FOUND] * 10]}, id="the policy came late"),
        pytest.param({"log": [f"[ERROR] a plugin: {DENIAL}"]}, id="not of the auto-join"),
    ],
)
def test_the_wait_goes_on_in_doubt(monkeypatch: pytest.MonkeyPatch, case: dict[str, Any]) -> None:
    assert ending(monkeypatch, **case) is None


def client(consul: str = "127.0.0.1:8500", **settings: Any) -> dict[str, Any]:
    return {"Client": {"Enabled": True, **settings}, "Server": {"Enabled": False}, "Consuls": [{"Addr": consul}]}


def test_a_client_that_knows_no_server_ends_the_wait_at_the_second_look(monkeypatch: pytest.MonkeyPatch) -> None:
    assert ending(monkeypatch, config=client(), looks=1) is None
    broken = ending(monkeypatch, config=client(), looks=2)
    assert broken is not None
    assert broken.reason.startswith("the Nomad client on i-1 knows no server")


@pytest.mark.parametrize(
    "config", [client(Servers=["a:4647"]), client(ServerJoin={"RetryJoin": ["a"]}), client("consul.internal:8500")]
)
def test_a_client_with_a_way_to_servers_is_awaited(monkeypatch: pytest.MonkeyPatch, config: dict[str, Any]) -> None:
    assert ending(monkeypatch, config=config) is None
