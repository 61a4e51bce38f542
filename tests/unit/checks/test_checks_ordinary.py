"""What is ordinary in a cluster that others operate is green, and what is missing stays red."""

import sys
import threading
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from support.cases.verdicts import pending
from support.command_line import call, json_answer
from support.fakes.mock_cluster import MockCluster, mock_cluster
from support.fakes.recorded_cluster import recorded

from nomad_testkit.checks import NodesReady
from nomad_testkit.cli.lookup import chosen_run, opened_cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.state import state_of
from nomad_testkit.targets.connected import credentials
from nomad_testkit.wait import Ok

pytestmark = pytest.mark.ci


Change = Callable[[MockCluster], object]


@pytest.fixture(autouse=True)
def _own_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))


@pytest.fixture(name="cluster")
def _cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[MockCluster]:
    with mock_cluster(monkeypatch, clients=2) as cluster:
        yield cluster


def connect(options: str = "") -> None:
    result = call("connect", "prod", *options.split())
    assert result.exit_code == 0, result.output


def not_ok(*, exits: int) -> str:
    checks = json_answer("check", "--within", "0", exits=exits)["checks"]
    lines = [f"{one['name']}: {one['seen']}" for one in checks if one["verdict"] != "ok"]
    lines.remove("units-active: not looked at: needs SSH")
    return "\n".join(lines)


def scale_out(cluster: MockCluster) -> None:
    cluster.add_client("new", NodePool="gpu", Datacenter="dc2")


def cordon(cluster: MockCluster) -> None:
    cluster.nodes[0]["SchedulingEligibility"] = "ineligible"


def cordon_all(cluster: MockCluster) -> None:
    for node in cluster.nodes:
        node["SchedulingEligibility"] = "ineligible"


def add_twin(cluster: MockCluster) -> None:
    cluster.add_client("client-0")


def add_twin_on_one_address(cluster: MockCluster) -> None:
    cluster.nodes.append(cluster.nodes[0] | {"ID": "twin"})


def lose_client(cluster: MockCluster) -> None:
    cluster.nodes[0]["Status"] = "down"


def lose_other_teams_host(cluster: MockCluster) -> None:
    cluster.add_member("client-0", status=4)


def add_other_nomad(cluster: MockCluster) -> None:
    cluster.add_member("theirs")
    cluster.register("nomad", "critical")
    cluster.register("nomad-client")


def add_non_voter(cluster: MockCluster, **tags: str) -> None:
    cluster.add_server("replica", **tags)
    cluster.non_voters.add("replica.global")


@pytest.mark.parametrize("connects_again", [False, True])
@pytest.mark.parametrize(
    ("change", "options"),
    [
        (scale_out, ""),
        (cordon, ""),
        (add_twin, ""),
        (lose_other_teams_host, "--servers 3 --clients 2"),
        (add_other_nomad, "--servers 3 --clients 2"),
        (add_non_voter, ""),
        (lambda cluster: add_non_voter(cluster, nonvoter="1"), "--servers 4 --allow-faults"),
        (lambda cluster: cluster.add_client("spare", SchedulingEligibility="ineligible"), "--clients 2"),
    ],
)
def test_an_ordinary_change_is_green(cluster: MockCluster, change: Change, options: str, connects_again: bool) -> None:
    connect(options)
    change(cluster)
    if connects_again:
        connect(options)
    assert not_ok(exits=0) == ""
    assert json_answer("status")["runs"][0]["down"] == []


def test_clients_of_one_name_and_address_are_told_apart_by_their_ids(cluster: MockCluster) -> None:
    add_twin_on_one_address(cluster)
    connect("--clients 3")
    assert json_answer("check", "nodes-ready", "--within", "0")["holds"]
    cluster.nodes[-1]["SchedulingEligibility"] = "ineligible"
    agents = {host["name"]: host["does"][-1] for host in json_answer("status", exits=1)["runs"][0]["hosts"]}
    assert (agents["client-0-00000000"], agents["client-0-twin"]) == ("nomad client ready", "nomad client ineligible")


@pytest.mark.parametrize(
    ("change", "options", "cause"),
    [
        (scale_out, "--clients 2", "nodes-ready: 3 nodes are ready, expected 2"),
        (cordon, "--clients 2", "nodes-ready: 1 node is ready, expected 2, client-0 is ineligible"),
        (cordon_all, "", "nodes-ready: 0 nodes are ready, client-0 is ineligible"),
        (lose_client, "", "nodes-ready: 1 node is ready, client-0 is down"),
        (lambda cluster: cluster.nodes.pop(), "", "1 of 2 hosts of clients run"),
        (lambda cluster: cluster.add_server("fourth"), "--servers 3", "the cluster has 4 nomad servers"),
        (lambda cluster: cluster.members[-1].update(Status=4), "", "consul members: client-1 is failed"),
        (lambda cluster: cluster.add_member("lost", "consul", status=4), "", "consul members: lost is failed"),
        (lambda cluster: cluster.services["nomad-client"].pop(), "", "service nomad-client: missing on client-1"),
        (add_non_voter, "--servers 4", "not a voter"),
        (add_non_voter, "--allow-faults", "not a voter"),
    ],
)
def test_a_failure_stays_red(cluster: MockCluster, change: Change, options: str, cause: str) -> None:
    connect(options)
    change(cluster)
    assert cause in not_ok(exits=1)


def test_the_number_in_a_test_is_binding(cluster: MockCluster) -> None:
    cordon(cluster)
    connect()
    with opened_cluster(chosen_run("prod")) as connected:
        assert NodesReady(2).verdict(connected) == pending("1 node is ready, client-0 is ineligible")
        assert NodesReady(1).verdict(connected) == Ok("1 node is ready, client-0 is ineligible")


@pytest.mark.parametrize("check", [NodesReady(), NodesReady(2), NodesReady(3)], ids=str)
def test_a_deployed_cluster_has_no_ineligible_client(check: NodesReady) -> None:
    deployed = recorded("healthy")
    first, *others = deployed.servers[0].nomad.nodes(stale=True)
    deployed.with_answer("nomad", "/v1/nodes?stale=true", [first | {"SchedulingEligibility": "ineligible"}, *others])
    assert check.verdict(deployed) == pending("is ineligible")


def test_clients_that_were_all_lost_before_connect_are_red(cluster: MockCluster) -> None:
    del cluster.members[3:]
    for node in cluster.nodes:
        node["Status"] = "down"
    connect()
    assert "nodes-ready: 0 nodes are ready, client-0 is down" in not_ok(exits=1)
    cluster.nodes.clear()
    assert "nodes-ready: not looked at: needs a cluster with Nomad clients" in not_ok(exits=0)


@pytest.mark.parametrize(
    "hidden", [{"ip-0", "ip-1", "ip-2"}, {"ip-1"}, {"ip-4"}], ids=lambda names: " ".join(sorted(names))
)
def test_what_a_token_may_not_see_is_blamed_on_it(cluster: MockCluster, hidden: set[str]) -> None:
    cluster.hidden = hidden
    connect()
    denied = not_ok(exits=1).splitlines()
    assert denied
    assert all(": needs a token with more rights" in line for line in denied)
    assert json_answer("check", "consul-raft-peers", "nodes-ready", "--within", "0")["holds"]


def work_of(command: str, monkeypatch: pytest.MonkeyPatch) -> int:
    """Count the calls of a command in all its threads; a search in a list of hosts counts for each host."""
    calls = count()

    def profile(*_: Any) -> None:
        next(calls)

    with monkeypatch.context() as patched:
        patched.setattr(Host, "__eq__", lambda one, other: one is other)
        threading.setprofile(profile)
        sys.setprofile(profile)
        try:
            result = call(*command.split())
        finally:
            sys.setprofile(None)
            threading.setprofile(None)
    assert result.exit_code == 0, result.output
    return next(calls)


@pytest.mark.parametrize("command", ["check --within 0", "status"])
def test_each_further_client_costs_the_same(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(state_of.__kwdefaults__ or {}, "within", 600)  # counting calls makes them slow
    monkeypatch.setattr(credentials, "VALID_SECONDS", 3600)  # or a slow machine verifies the addresses more often
    work, requests = [], []
    for clients in (1, 1, 51, 201):  # the first run imports modules
        with mock_cluster(monkeypatch, clients) as cluster:
            connect()
            cluster.requests.clear()
            work.append(work_of(command, monkeypatch))
            requests.append(cluster.requests["nodes"] + cluster.requests["agent/members"])
            assert not cluster.requests["allocations"]
    _, one, some, many = work
    assert (many - some) / 150 < 1.2 * (some - one) / 50
    assert requests[1] == requests[-1] < 50
