"""Agents are matched with their hosts whatever their names are."""

from dataclasses import replace
from typing import Any

import pytest
from support.cases.verdicts import pending
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit.checks import (
    AdvertisedAddresses,
    Check,
    ConsulAgents,
    NodeGone,
    NodesReady,
    NoFailedMembers,
    Registered,
    RunsElsewhere,
    Spread,
    node_ids,
)
from nomad_testkit.cluster.check import HostRef
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.wait import Ok


def host(name: str, address: str, *aliases: str, advertises: str = "") -> HostRef:
    return HostRef(name, address, address, frozenset(aliases), frozenset({advertises}))


HOSTS = HostIndex(
    [
        host("i-1", "10.0.0.1"),
        host("i-2", "10.0.0.2", "baked", "id-2"),
        host("i-3", "10.0.0.3", "db", advertises="127.0.0.1"),
        host("i-4", "10.0.0.4", "cache"),
        host("one", "10.0.0.5", "twin", "id-one"),
        host("two", "10.0.0.5", "twin", "id-two"),
    ],
    former=[host("i-8", "10.0.0.4", "old-default", "id-8"), host("i-9", "10.0.0.9")],
)


@pytest.mark.parametrize(
    ("agent", "expected"),
    [
        (Listed("ip-10-0-0-1", "10.0.0.1"), "i-1"),
        (Listed("i-1", "10.0.0.2"), "i-1"),
        (Listed("baked", "10.0.0.1"), "i-1"),
        (Listed("renamed", "10.9.9.9", "id-2"), "i-2"),
        (Listed("cache", "10.9.9.9"), "i-4"),
        (Listed("db", "127.0.0.1"), "i-3"),
        (Listed("twin", "10.0.0.5", "id-two"), "two"),
        (Listed("one", "10.0.0.5"), "one"),
        (Listed("twin", "10.0.0.5", "id-three"), None),
        (Listed("ip-10-0-0-4", "10.0.0.4"), "i-4"),
        (Listed("ip-10-0-0-4", "10.0.0.4", live=False), "i-8"),
        (Listed("old-default", "10.0.0.4", "id-new"), "i-4"),
        (Listed("old-default", "10.0.0.4", "id-8"), "i-8"),
        (Listed("cache", "10.0.0.4", live=False), "i-4"),
        (Listed("ip-10-0-0-9", "10.0.0.9"), "i-9"),
        (Listed("i-7", "10.0.0.1"), None),
        (Listed("stranger", "10.9.9.9"), None),
        (Listed(""), None),
    ],
    ids=repr,
)
def test_the_host_of_an_agent(agent: Listed, expected: str | None) -> None:
    found = HOSTS.find(agent)
    assert (found and found.instance_id) == expected


@pytest.mark.parametrize("step", [1, -1])
def test_a_dead_node_does_not_replace_the_live_one_and_is_still_listed(step: int) -> None:
    dead = {"Name": "web", "Address": "10.0.0.1", "ID": "old", "Status": "down", "ModifyIndex": 9}
    live = dead | {"ID": "new", "Status": "ready", "ModifyIndex": 5}
    assert HOSTS.keyed([dead, live][::step]) == {"i-1": live, "web (10.0.0.1)": dead}


@pytest.mark.parametrize(
    "check",
    [NodesReady(3), ConsulAgents(), NoFailedMembers(), AdvertisedAddresses(), Registered("nomad-client", 3)],
    ids=str,
)
def test_default_names_change_no_verdict(check: Check[Any]) -> None:
    verdict = check.verdict(recorded("healthy", host_names=True))
    assert isinstance(verdict, Ok)
    assert verdict == check.verdict(recorded("healthy"))


def test_a_wrong_address_is_reported_without_a_known_name() -> None:
    cluster = recorded("healthy", host_names=True)
    nodes = cluster.servers[0].nomad.nodes(stale=True)
    wrong = [node | {"Address": "127.0.0.1"} if node["Name"] == "ip-172-31-16-21" else node for node in nodes]
    assert NodesReady(3).verdict(cluster.with_answer("nomad", "/v1/nodes?stale=true", wrong)) == pending(
        "(172.31.16.21) is missing", "ip-172-31-16-21 (127.0.0.1) is not of this cluster"
    )


def without_last_client(cluster: RecordedCluster) -> tuple[RecordedCluster, str]:
    *others, lost = cluster.clients
    return replace(cluster, clients=others, former_hosts={lost.instance_id: lost}), lost.instance_id


def test_allocations_are_found_on_their_hosts() -> None:
    cluster = recorded("web-running", host_names=True)
    assert isinstance(Spread(cluster.job, clients=3).verdict(cluster), Ok)
    cluster, lost = without_last_client(cluster)
    for node in (lost, "ip-172-31-48-23"):
        assert RunsElsewhere(cluster.job, (node,)).verdict(cluster) == pending(f"on {node} is running")


def test_a_lost_node_is_found_by_the_id_of_its_instance() -> None:
    cluster, lost = without_last_client(recorded("failed-client", host_names=True))
    name = "ip-172-31-48-23"
    cluster.with_answer("consul", f"/v1/catalog/node/{name}?stale=", {"Services": None})
    cluster.with_answer("consul", "/v1/catalog/nodes?stale=", [{"Node": name, "Address": "172.31.48.23"}])
    for node in (lost, name):
        assert NodeGone(node).verdict(cluster) == pending("is failed", f"force-leave -prune {name}`")
    assert NodeGone(lost).verdict(cluster.with_answer("consul", "/v1/catalog/nodes?stale=", [])) == Ok(
        f"{lost} is gone"
    )


def test_node_ids_are_keyed_by_instance_id() -> None:
    cluster = replace(recorded("healthy", host_names=True), agents=("nomad",))
    cluster.with_answer("nomad", "/v1/nodes", cluster.servers[0].nomad.nodes(stale=True))
    assert set(node_ids(cluster)["nomad"]) == {host.instance_id for host in cluster.hosts}
