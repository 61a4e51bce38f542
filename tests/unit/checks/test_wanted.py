"""What each check says that it wants."""

from typing import Any

import pytest

from nomad_testkit.checks import (
    AdvertisedAddresses,
    AutopilotHealthy,
    BootstrapExpectAgrees,
    Check,
    ConsulAgents,
    Leader,
    NodeGone,
    NodesReady,
    NoFailedMembers,
    NotSplit,
    OwnNodeIds,
    RaftPeers,
    Registered,
    RunsVersion,
    SameDrivers,
    SeparateServers,
    ServiceGone,
    ServiceHealthy,
    ServiceReachable,
    ServiceResolves,
    UnitsActive,
)

WANTED = [
    (AdvertisedAddresses(), "every agent advertised with the private address of its own instance"),
    (SameDrivers(), "the same healthy drivers on all clients of a group and AMI"),
    (NodeGone("i-0a1b"), "no node i-0a1b in Consul, nor a service on it, on any server"),
    (AutopilotHealthy(), "autopilot healthy, with every server a healthy voter, in Consul and in Nomad"),
    (NoFailedMembers(), "exactly the cluster's hosts as Consul members and its servers as Nomad members, all alive"),
    (OwnNodeIds(), "a node id of its own for each agent of Consul and Nomad"),
    (NodesReady(3), "3 Nomad clients ready, eligible and of one version, asked on every server"),
    (RaftPeers(3), "exactly the 3 servers as Raft peers, in Consul and in Nomad, on every server"),
    (NotSplit(), "one Raft cluster, in Consul and in Nomad: no server that sees only itself, and no two leaders"),
    (Leader(), "one leader, the same on every server, in Consul and in Nomad"),
    (
        BootstrapExpectAgrees(),
        "bootstrap_expect equal to the number of servers on each of them, in Consul and in Nomad",
    ),
    (ServiceReachable("web"), "every instance of service web accepts a connection from another host"),
    (
        Registered("nomad-client", 3),
        "service nomad-client in Consul, passing, on exactly its 3 hosts, asked on every Consul server",
    ),
    (ServiceHealthy("web", 3), "3 instances of service web, every check passing, asked on every server"),
    (ServiceResolves("web"), "web.service.consul resolves to the passing instances on every Consul server"),
    (ServiceGone("web"), "service web gone from the catalog and from DNS, on every Consul server"),
    (ConsulAgents(), "a Consul server on exactly the Consul servers and a Consul client on every other host"),
    (SeparateServers(), "no host that is a Raft peer of both Consul and Nomad, asked on every server"),
    (UnitsActive(("consul",)), "units consul active on all of their hosts"),
    (RunsVersion("consul", "1.14.0"), "consul 1.14.0 on every host"),
]


@pytest.mark.parametrize(("check", "wanted"), WANTED, ids=[type(check).__name__ for check, _ in WANTED])
def test_wanted(check: Check[Any], wanted: str) -> None:
    assert check.wanted.startswith(wanted)
