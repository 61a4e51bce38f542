"""What a rollout waits for after it has terminated a server."""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.cluster.log_lines import Level, Message
from nomad_testkit.operations.rollout import gossip, replacement
from nomad_testkit.operations.rollout.gossip import Gossip
from nomad_testkit.wait import Ok, Pending

GIVEN_UP = {"a": 20, "b": 40}
"""The second at which gossip gives up each terminated server."""


def seconds_of(
    monkeypatch: pytest.MonkeyPatch,
    wait: Callable[[Gossip], None],
    suspicions: Sequence[tuple[str, int]] = (),
    agent: str = "nomad",
    embedded: bool = True,
    servers: int = 3,
    unheard_of: str = "",
) -> int:
    now = 0

    def members() -> dict[str, dict[str, str]]:
        return {name: {"Name": name, "Status": "leaving" if now < at else "left"} for name, at in GIVEN_UP.items()}

    def log(*_: object) -> list[Message]:
        said = [Message(f"memberlist: Suspect {name} has failed, no acks", Level.INFO, at) for name, at in suspicions]
        return [Message("started", Level.INFO, -99), *(one for one in said if one.at <= now)]

    def wait_until(what: str, probe: Callable[[], Ok[None] | Pending], **_: object) -> None:
        nonlocal now
        while isinstance(probe(), Pending):
            now += 1

    server = Mock(api=lambda _: Mock(members=members))
    server.nomad.members = lambda: [{"Name": name} for name in GIVEN_UP if name != unheard_of]
    cluster = Mock(agents=[agent], hosts=[server], nomad_servers=[server] * servers, consul_servers=[server], names={})
    cluster.configure_mock(former_hosts=GIVEN_UP, has=lambda _: embedded)
    monkeypatch.setattr(gossip, "HostIndex", Mock(of=lambda _: Mock(current=dict)))
    monkeypatch.setattr(gossip, "step", lambda *_: nullcontext())
    monkeypatch.setattr(gossip, "last_messages", log)
    monkeypatch.setattr(gossip, "wait_until", wait_until)
    wait(Gossip(cluster, [server], 300))
    return now


BOTH = [("a", 3), ("b", 9)]


@pytest.mark.parametrize(
    ("wait", "case", "seconds"),
    [
        pytest.param(Gossip.before_launch, {"suspicions": BOTH}, 9, id="all are suspected"),
        pytest.param(Gossip.before_launch, {"suspicions": [("b", 9)], "unheard_of": "a"}, 9, id="the one before"),
        pytest.param(Gossip.before_launch, {"suspicions": [("b", -30), ("a", 3)]}, 40, id="an old suspicion"),
        pytest.param(Gossip.before_launch, {}, 40, id="a quiet log"),
        pytest.param(Gossip.before_launch, {"suspicions": BOTH, "embedded": False}, 40, id="on AWS"),
        pytest.param(Gossip.before_launch, {"suspicions": BOTH, "servers": 5}, 40, id="five servers"),
        pytest.param(Gossip.before_launch, {"suspicions": BOTH, "agent": "consul"}, 40, id="Consul"),
        pytest.param(Gossip.before_termination, {"suspicions": BOTH}, 20, id="never a third one"),
        pytest.param(Gossip.await_removal, {"suspicions": BOTH}, 40, id="in place"),
    ],
)
def test_each_wait_ends_on_its_evidence(
    monkeypatch: pytest.MonkeyPatch, wait: Callable[[Gossip], None], case: dict[str, Any], seconds: int
) -> None:
    assert seconds_of(monkeypatch, wait, **case) == seconds


def test_no_request_is_forwarded_to_a_terminated_leader() -> None:
    old, new = Mock(rpc_address=lambda _: "old:4647"), Mock(rpc_address=lambda _: "new:4647")
    cluster = Mock(hosts=[new], nomad_servers=[new], former_hosts={"i-1": old})
    cluster.nomad.leader.side_effect = ["old:4647", "new:4647"]
    cluster.nomad.get.return_value = {"Servers": []}
    assert isinstance(replacement._remove_dead_servers(cluster, "nomad"), Pending)
    cluster.nomad.get.assert_not_called()
    assert replacement._remove_dead_servers(cluster, "nomad") == Ok(None)
