"""Checks of Raft against what real servers answered: healthy, split, leaderless, one of them stopped."""

from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import Mock

import pytest
import requests
from support.cases.verdicts import broken, everyone, first, pending
from support.fakes.recorded_cluster import RAFT_CONFIGURATION, recorded, with_votes

from nomad_testkit.checks import (
    AutopilotHealthy,
    BootstrapExpectAgrees,
    Check,
    HealthyServers,
    Leader,
    NotSplit,
    RaftPeers,
    raft,
)
from nomad_testkit.checks.per_agent import all_of
from nomad_testkit.checks.raft import RaftView, split
from nomad_testkit.cluster.check import Answer, HostRef, NotLookedAt
from nomad_testkit.wait import Broken, Ok, Pending

A, B, C = (f"i-0a00000000000000{n}" for n in (1, 2, 3))
ON_A, ON_B, ON_C = f"{A} (172.31.16.11)", f"{B} (172.31.32.12)", f"{C} (172.31.48.13)"
APART = f"{ON_A} sees only itself; {ON_B} sees only itself; {ON_C} sees only itself"
SPLIT = Broken(f"consul is split: {APART}; nomad is split: {APART}")
DIFFERS = f"differs between servers: 1 on {ON_A}; 3 on {ON_B}; 3 on {ON_C}"
EXPECT = "bootstrap_expect 3 on every server"


@pytest.fixture(autouse=True)
def _recordings_do_not_change(monkeypatch: pytest.MonkeyPatch) -> None:
    """Servers that disagree about their leader are asked again, which a recording always answers alike."""
    monkeypatch.setattr(raft, "LEASE_SECONDS", 0.0)


@pytest.mark.parametrize(
    ("check", "recording", "verdict"),
    [
        (RaftPeers(3), "healthy", Ok("consul: 3 peers on every server; nomad: 3 peers on every server")),
        (RaftPeers(5), "healthy", pending("the cluster has 3 consul servers", "the cluster has 3 nomad servers")),
        (RaftPeers(2), "healthy", pending("the cluster has 3 consul servers", "the cluster has 3 nomad servers")),
        (
            RaftPeers(3),
            "leaderless",
            pending(f"{ON_B}: consul at http://172.31.32.12:8500/v1/status/peers did not answer"),
        ),
        (RaftPeers(3), "split", SPLIT),
        (NotSplit(), "split", SPLIT),
        (NotSplit(), "healthy", Ok("consul is one cluster; nomad is one cluster")),
        # Two servers that wait for a third.
        (NotSplit(), "bootstrapping", pending(f"consul: {ON_A} reports no peers; {ON_B} reports no peers")),
        (Leader(), "split", pending(f"consul leaders: {ON_A} says {A}; {ON_B} says {B}; ", "several nomad leaders")),
        (BootstrapExpectAgrees(), "healthy", Ok(f"consul: {EXPECT}; nomad: {EXPECT}")),
        (BootstrapExpectAgrees(), "expect-differs", broken(f"consul's bootstrap_expect {DIFFERS}; nomad's ")),
        (BootstrapExpectAgrees(), "split", broken("nomad's bootstrap_expect is not the number of servers, 3: 1 on ")),
    ],
)
def test_what_was_recorded(check: Check[Any], recording: str, verdict: object) -> None:
    assert check.verdict(with_votes(recorded(recording))) == verdict


@pytest.mark.parametrize("check", [RaftPeers(3), NotSplit()])
def test_the_peers_of_servers_without_a_leader_are_not_believed(check: Check[Any]) -> None:
    """Each may have been cut off from the others since it learnt of them."""
    cluster = with_votes(recorded("healthy")).with_answer("consul", "/v1/status/leader", "")
    assert check.verdict(cluster) == Pending(
        f"no consul leader on {ON_A}, {ON_B}, {ON_C}, so their peers may be out of date"
    )


@pytest.mark.parametrize("agent", ["consul", "nomad"])
def test_each_peer_needs_its_vote_unless_it_is_a_read_replica(agent: Any) -> None:
    cluster = with_votes(recorded("healthy"), without=C)
    assert RaftPeers(3, (agent,)).verdict(cluster) == Pending(f"{agent} has 3 peers, but {C} without a vote")
    members = [{"Name": C, "Tags": {"read_replica": "1"}}]
    cluster.with_answer(agent, "/v1/agent/members", members if agent == "consul" else {"Members": members})
    assert RaftPeers(3, (agent,)).verdict(cluster) == Ok(f"{agent}: 3 peers on every server")


def test_peers_whose_votes_the_token_may_not_read_do_not_pass() -> None:
    cluster = recorded("healthy")
    for path in (RAFT_CONFIGURATION, "/v1/operator/autopilot/health"):
        cluster.answers["nomad"][path] = {"*": {"status": 403, "body": "Permission denied"}}
    assert RaftPeers(3, ("nomad",)).verdict(cluster) == pending("answered 403")


@pytest.mark.parametrize(
    ("votes", "verdict"),
    [
        ((True, True, True), Ok("nomad: 3 peers on every server")),
        ((True, True, False), Pending(f"nomad has 3 peers, but {C} without a vote")),
        ((True, True), Pending(f"nomad has 3 peers, but {C} without a vote")),
    ],
)
def test_autopilot_shows_the_votes_without_a_management_token(votes: tuple[bool, ...], verdict: object) -> None:
    cluster = recorded("healthy")
    cluster.answers["nomad"][RAFT_CONFIGURATION] = {"*": {"status": 403, "body": "Permission denied"}}
    servers = [
        {"Name": host.instance_id, "Address": host.rpc_address("nomad"), "Voter": vote}
        for host, vote in zip(cluster.servers, votes, strict=False)
    ]
    cluster.with_answer("nomad", "/v1/operator/autopilot/health", {"Servers": servers})
    assert RaftPeers(3, ("nomad",)).verdict(cluster) == verdict


@pytest.mark.parametrize("agent", ["consul", "nomad"])
@pytest.mark.parametrize("kind", [partial(RaftPeers, 3), NotSplit, Leader, AutopilotHealthy, HealthyServers])
@pytest.mark.parametrize(
    ("peers", "view"),
    [(2, f"has 2 peers, and {ON_C} is not among them"), (3, f"has 3 peers, but is not heard by {ON_C}")],
)
def test_the_leaders_view_comes_before_that_of_a_server_without_a_leader(
    agent: Any, kind: Any, peers: int, view: str
) -> None:
    cluster = with_votes(recorded("healthy"))
    addresses = [host.rpc_address(agent) for host in cluster.servers]
    stale = "?stale=true" if agent == "nomad" else ""
    cluster.with_answer(agent, f"/v1/status/peers{stale}", addresses[:peers])
    cluster.with_answer(agent, f"/v1/status/leader{stale}", addresses[0])
    cluster.answers[agent][f"/v1/status/leader{stale}"][C] = {"status": 200, "body": ""}
    cluster.answers[agent]["/v1/operator/autopilot/health"][C] = {"status": 500, "body": "No cluster leader"}
    assert kind().verdict(cluster) == pending(start=f"the {agent} leader {ON_A} {view}; ")


@pytest.mark.parametrize(
    ("error", "peers", "start"),
    [
        (requests.ReadTimeout, 2, f"the consul leader {ON_A} has 2 peers, and {ON_C} is not among them; "),
        (requests.ReadTimeout, 3, ON_C),
        (requests.ConnectionError, 2, ON_C),
    ],
)
def test_a_server_that_holds_the_request_may_be_no_peer(
    error: type[Exception], peers: int, start: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = recorded("healthy")
    addresses = [host.rpc_address("consul") for host in cluster.servers]
    cluster.with_answer("consul", "/v1/status/peers", addresses[:peers])
    cluster.with_answer("consul", "/v1/status/leader", addresses[0])
    monkeypatch.setattr(cluster.servers[2].consul._session, "request", Mock(side_effect=error()))
    assert AutopilotHealthy().verdict(cluster) == pending("did not answer", start=start)


def test_peers_that_are_missing_or_of_another_cluster_are_named() -> None:
    check = RaftPeers(3)
    consul, nomad = check.observe(with_votes(recorded("healthy")))
    known = nomad.peers[0].value
    lagging = replace(nomad, peers=first(nomad.peers, known[:2]))
    assert check.judge((consul, lagging)) == Pending(f"{ON_A} has 2 nomad peers, without {C}")
    strangers = replace(consul, peers=everyone(consul.peers, (*consul.peers[0].value, "10.9.9.9:8300")))
    assert check.judge((strangers, nomad)) == pending(
        f"{ON_B} has 4 consul peers, with 10.9.9.9:8300 (not of this cluster)"
    )
    alone = replace(consul, peers=first(consul.peers, ()))
    assert NotSplit().judge((alone, nomad)) == Pending(f"consul: {ON_A} reports no peers")


def test_a_leader_outside_of_the_cluster_or_of_the_peers_and_two_of_them_are_told() -> None:
    check = Leader()
    consul, nomad = check.observe(with_votes(recorded("healthy")))
    elsewhere = replace(nomad, leader=everyone(nomad.leader, "10.9.9.9:4647"))
    assert check.judge((consul, elsewhere)) == Pending("the nomad leader is 10.9.9.9:4647 (not of this cluster)")
    leader = consul.leader[0].value
    followers = tuple(address for address in consul.expected if address != leader)
    two = replace(consul, leader=first(consul.leader, followers[0]))
    assert check.judge((two, nomad)) == pending(start="several consul leaders: ")
    no_peer = replace(consul, peers=first(consul.peers, followers))
    assert check.judge((no_peer, nomad)) == pending(end=f" is not among the peers of {ON_A}")


@pytest.mark.parametrize(
    ("peers", "leaders", "parted"),
    [
        # c made itself the leader of one, though a and b count it as a peer; whether they have a leader or not.
        (("abc", "abc", "c"), "aac", True),
        (("abc", "abc", "c"), "--c", True),
        (("abc", "abc", "abc"), "abb", True),
        (("ab", "ab", "c"), "aac", True),
        # a has just been told of b, and b knows it from a: a cluster that grows.
        (("a", "ab", ""), "aa-", False),
        (("abc", "abc", "abc"), "aa-", False),
        (("abc", "abc", "c"), "aa-", False),
        (("a",), "a", False),
        # c is new, and replays the log of the time when d and e were the servers.
        (("ab", "ab", "de"), "aaa", False),
    ],
)
def test_what_is_a_split_whatever_the_overlap_of_peers(peers: tuple[str, ...], leaders: str, parted: bool) -> None:
    places = {name: HostRef(f"i-{name}", f"10.0.0.{name}", f"127.0.0.{name}") for name in "abc"}

    def address(name: str) -> str:
        return "" if name == "-" else f"10.0.0.{name}:8300"

    view = RaftView(
        "consul",
        tuple(places.values())[: len(peers)],
        tuple(Answer(place, tuple(map(address, seen))) for place, seen in zip(places.values(), peers, strict=False)),
        tuple(Answer(place, address(name)) for place, name in zip(places.values(), leaders, strict=False)),
    )
    assert bool(split(view)) is parted
    assert isinstance(NotSplit(("consul",)).judge((view,)), Broken) is parted


def test_too_few_servers_are_waited_for_only_while_hosts_are_missing() -> None:
    two = with_votes(recorded("healthy")).only(servers=2)
    words = "consul's bootstrap_expect is not the number of servers, 2"
    assert BootstrapExpectAgrees().verdict(two) == broken(words)
    assert BootstrapExpectAgrees().verdict(replace(two, missing_hosts=["2 of 3 hosts run"])) == pending(words)
    differing = replace(recorded("expect-differs"), missing_hosts=["2 of 3 hosts run"])
    assert BootstrapExpectAgrees().verdict(differing) == broken("differs between servers")


def test_broken_outweighs_pending_and_pending_outweighs_ok() -> None:
    assert all_of([Ok("a"), Pending("b"), Broken("c")]) == Broken("c")
    assert all_of([Ok("a"), Pending("b"), Pending("d")]) == Pending("b; d")
    assert all_of([Ok("a"), Ok("b")]) == Ok("a; b")
    assert all_of([Ok("a"), NotLookedAt("SSH")]) == Pending("a; not looked at: needs SSH")


@pytest.mark.parametrize("check", [RaftPeers(3), NotSplit()])
def test_a_server_that_made_itself_a_leader_of_one_is_broken_for_both_checks(check: Check[Any]) -> None:
    cluster = with_votes(recorded("healthy"))
    addresses = [f"{host.private_ip}:8300" for host in cluster.servers]
    for path, others, alone in (
        ("/v1/status/peers", addresses, addresses[-1:]),
        ("/v1/status/leader", addresses[0], addresses[-1]),
    ):
        everywhere, itself = ({"status": 200, "body": body} for body in (others, alone))
        cluster.answers["consul"][path] = {"*": everywhere, cluster.servers[-1].instance_id: itself}
    assert check.verdict(cluster) == broken(
        f"consul is split: {ON_A} sees only itself and {B}, {C}; ", f"{ON_C} sees only itself"
    )
