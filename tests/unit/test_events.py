"""Events of checks, faults and clusters, and the state of a cluster that answers only in part."""

import threading
import time
from collections.abc import Collection, Iterator
from concurrent.futures import Future, wait
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from support.eventually import eventually
from support.fakes.recorded_cluster import recorded, with_votes

from nomad_testkit.checks import Leader, RaftPeers, require
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.elections import Election, elections
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.state import state_of
from nomad_testkit.deployment.lifecycle_events import deployment_events
from nomad_testkit.errors import AgentApiError, CheckFailed, FaultError, HostError
from nomad_testkit.events import CheckEvent, ClusterEvent, Event, FaultEvent, WaitEvent, listen
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults.fault import Fault
from nomad_testkit.faults.leader_watch import LeadershipClaim, LeaderWatch, _tell
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Deadline


@pytest.fixture
def heard() -> Iterator[list[Event]]:
    events: list[Event] = []
    stop = listen(lambda event: None if isinstance(event, WaitEvent) else events.append(event))
    yield events
    stop()


def test_checks_tell_what_was_wanted_and_seen(heard: list[Event]) -> None:
    require(with_votes(recorded("healthy")), Leader(), RaftPeers(3, ("consul",)), within=240)
    first, second = cast("list[CheckEvent]", heard)
    assert (first.name, first.held, first.tries) == ("Leader", True, 1)
    assert first.wanted == Leader().wanted
    assert first.seen.startswith("consul leader is i-")
    assert (second.name, second.seen) == ("RaftPeers consul", "consul: 3 peers on every server")
    assert 0 <= second.seconds < 240


def test_checks_that_fail_are_told_beside_those_that_held(heard: list[Event], request: pytest.FixtureRequest) -> None:
    waits: list[WaitEvent] = []
    request.addfinalizer(listen(lambda event: waits.append(event) if isinstance(event, WaitEvent) else None))
    began = time.monotonic()
    with pytest.raises(CheckFailed):
        # Each try is one second on this clock.
        require(recorded("healthy"), Leader(), RaftPeers(5), within=Deadline(2, lambda: len(waits)))
    first, second = cast("list[CheckEvent]", heard)
    assert (first.held, second.held, second.tries) == (True, False, 3)
    assert first.seconds < second.seconds <= time.monotonic() - began
    assert "the cluster has 3 consul servers" in second.seen


def test_faults_are_told_when_they_are_undone(heard: list[Event]) -> None:
    def make(repairs: Repairs) -> None:
        repairs.add("mend it", lambda: None)

    def refuse(repairs: Repairs) -> None:
        def mend() -> None:
            raise FaultError("no")

        repairs.add("mend it", mend)

    with Fault("break it", make, run_id="nt-1"):
        assert heard == []
    with pytest.raises(FaultError, match="mend it: no"), Fault("break it more", refuse, run_id="nt-1"):
        pass
    done, left = cast("list[FaultEvent]", heard)
    assert (done.run_id, done.what, done.left) == ("nt-1", "break it", ())
    assert done.began <= done.ended
    assert (left.what, left.left) == ("break it more", ("mend it: no",))


@pytest.mark.parametrize(
    ("claims", "held", "seen"),
    [
        ([], False, "no leader (7 answers)"),
        (
            [
                LeadershipClaim("consul", 2, "i-1"),
                LeadershipClaim("consul", 3, "i-2"),
                LeadershipClaim("nomad", 2, "i-1"),
            ],
            True,
            "consul, term 2: i-1; consul, term 3: i-2; nomad, term 2: i-1 (7 answers)",
        ),
        ([LeadershipClaim("consul", 2, "i-1")], False, "consul, term 2: i-1 (7 answers)"),
        (
            [LeadershipClaim("nomad", 2, "i-1"), LeadershipClaim("nomad", 2, "i-2")],
            False,
            "nomad, term 2: i-1 and i-2 (7 answers)",
        ),
    ],
)
def test_the_watch_of_leaders_is_told_as_a_check(
    claims: list[LeadershipClaim], held: bool, seen: str, heard: list[Event]
) -> None:
    watch = LeaderWatch()
    watch.claims, watch.answers = set(claims), 7
    _tell(cast("Cluster", SimpleNamespace(run_id="nt-1")), watch, 0.0)
    (told,) = cast("list[CheckEvent]", heard)
    assert (told.run_id, told.name, told.held, told.seen) == ("nt-1", "LeaderWatch", held, seen)


def agents(**answers: Any) -> Any:
    """Stand in for a leader's API: each call answers, or raises what it is to raise."""

    def ask(answer: Any, *_: Any, **__: Any) -> Any:
        if isinstance(answer, Exception):
            raise answer
        return answer() if callable(answer) else answer

    return SimpleNamespace(**{name: partial(ask, answer) for name, answer in answers.items()})


def cluster_of(consul: Any, nomad: Any) -> Cluster:
    def host(number: int, group: str) -> Host:
        address = f"172.31.0.{number}"
        instance = Instance(f"i-{number}", group, "running", address, address, "us-east-1a", "ami-1")
        return Host(instance, address=f"127.31.0.{number}", ssh_user="admin", key_path=Path("no-key"))

    roles = Roles(("servers",), ("servers",), ("clients",))
    hosts = [host(1, "servers"), host(2, "clients")]
    return cast(
        "Cluster",
        SimpleNamespace(
            run_id="nt-1",
            agents=roles.agents,
            hosts=hosts,
            roles=roles,
            consul=consul,
            nomad=nomad,
            consul_servers=[],
            nomad_servers=[],
        ),
    )


CONSUL = {
    "leader": "172.31.0.1:8300",
    "members": [
        {"Name": "i-1", "Status": 1, "Tags": {"build": "1.14.0:0ba7a401"}},
        {"Name": "i-2", "Status": 4, "Tags": {"build": "1.13.9:abc"}},
    ],
}
NOMAD = {
    "leader": "172.31.0.1:4647",
    "members": [{"Name": "i-1.us-east-1", "Status": "alive", "Tags": {"build": "1.6.1", "region": "us-east-1"}}],
    "nodes": [
        {"Name": "i-2", "Status": "ready", "Version": "1.6.1"},
        {"Name": "i-2", "Status": "down", "Version": "1.6.1"},
    ],
    "get": [
        {"ID": "b", "Name": "web[1]", "NodeName": "i-2", "ClientStatus": "running", "CreateTime": 2},
        {"ID": "a", "Name": "web[0]", "NodeName": "i-2", "ClientStatus": "lost", "CreateTime": 1},
    ],
}


def test_the_state_of_a_cluster() -> None:
    state = state_of(cluster_of(agents(**CONSUL), agents(**NOMAD)))
    server, client = state.hosts
    assert (server.roles, server.leads) == (("Consul server", "Nomad server"), ("Consul", "Nomad"))
    assert (server.consul, server.nomad, server.address) == ("alive", "alive", "127.31.0.1")
    assert (client.roles, client.leads, client.consul, client.nomad) == (("Nomad client",), (), "failed", "ready")
    assert [(one.id, one.node, one.status) for one in state.allocations] == [
        ("a", "i-2", "lost"),
        ("b", "i-2", "running"),
    ]
    assert state.versions == {"consul": ("1.13.9", "1.14.0"), "nomad": ("1.6.1",)}
    assert state.problems == ()


def test_what_is_not_answered_is_left_out_of_a_state_and_waited_for_no_longer(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    never = threading.Event()
    request.addfinalizer(never.set)
    error = AgentApiError("consul", "http://127.31.0.1:8500", 500, "No cluster leader")
    nomad = NOMAD | {"get": lambda: never.wait(240), "nodes": AttributeError("unexpected")}

    def after_the_others(futures: Collection[Future[Any]], timeout: float) -> Any:
        eventually("all answers but one", lambda: sum(not one.done() for one in futures) == 1)
        return wait(futures, timeout)

    monkeypatch.setattr("nomad_testkit.cluster.state.wait", after_the_others)
    state = state_of(cluster_of(agents(**CONSUL | {"members": error}), agents(**nomad)), within=0.1)
    assert (state.hosts[0].leads, state.hosts[0].consul, state.allocations) == (("Consul", "Nomad"), "", ())
    assert state.problems == (
        "Consul's members: consul at http://127.31.0.1:8500 answered 500: No cluster leader",
        "Nomad's nodes: unexpected",
        "Nomad's allocations: no answer within 0.1 s",
    )


def test_elections_are_read_from_the_journals_of_servers_that_answer() -> None:
    journal = """\
consul 1766077526.123456 i-1 consul[311]: 2025-12-18T17:05:26.123Z [INFO]  agent.server: cluster leadership acquired
nomad 1766077520.5 i-1 start.sh[412]:     2025-12-18T17:05:20.500Z [INFO]  nomad: cluster leadership acquired
"""

    def host(name: str, answer: Any) -> Any:
        return SimpleNamespace(instance_id=name, known_agents={}, run=agents(run=answer).run)

    servers = [host("i-1", SimpleNamespace(stdout=journal)), host("i-2", HostError("it was killed"))]
    shared = [*servers, host("another team's", SimpleNamespace(stdout=journal))]
    found = elections(cast("Any", SimpleNamespace(consul_servers=shared, nomad_servers=servers, own_hosts=servers)))
    assert found == [Election(1766077520.5, "Nomad", "i-1"), Election(1766077526.123456, "Consul", "i-1")]


def test_a_deployment_that_fails_is_told_with_how_far_it_came(heard: list[Event]) -> None:
    from nomad_testkit.cluster.timeline import HostTimeline

    target: Any = SimpleNamespace(name="embedded", region="us-east-1")
    hosts = [HostTimeline("i-1", "servers", "us-east-1a", "172.31.0.1", {"pending": 1.0})]

    def deploy() -> None:
        with deployment_events("nt-1", "mine", target, lambda: hosts):
            raise RuntimeError("host i-1: no")

    with pytest.raises(RuntimeError):
        deploy()
    began, failed = cast("list[ClusterEvent]", heard)
    assert (began.moment, began.facts["example"], began.facts["region"]) == ("deploying", "mine", "us-east-1")
    assert (failed.moment, failed.facts["error"]) == ("failed", "host i-1: no")
    assert failed.facts["timeline"][0]["entered"] == {"pending": 1.0}
