"""Consul and Nomad servers run on separate hosts."""

import pytest

from nomad_testkit import Cluster
from nomad_testkit.checks import ConsulAgents, RaftPeers, SeparateServers

pytestmark = pytest.mark.separate


def test_the_raft_groups_are_disjoint_sets_of_hosts(nomad_cluster: Cluster) -> None:
    consul, nomad = (
        {host.instance_id for host in hosts} for hosts in (nomad_cluster.consul_servers, nomad_cluster.nomad_servers)
    )
    assert consul & nomad == set()
    nomad_cluster.require(
        SeparateServers(),
        RaftPeers(len(consul), ("consul",)),
        RaftPeers(len(nomad), ("nomad",)),
        within=30,
    )


@pytest.mark.nomad_needs("shell")
def test_every_nomad_node_has_a_consul_client_and_no_consul_server(nomad_cluster: Cluster) -> None:
    nomad_cluster.require(ConsulAgents(), within=30)
    for host in (*nomad_cluster.nomad_servers, *nomad_cluster.nomad_clients):
        if host not in nomad_cluster.consul_servers:
            assert host.consul.agent()["Config"]["Server"] is False, f"{host} runs a Consul server"


@pytest.mark.nomad_needs("shell")
def test_no_nomad_runs_on_a_consul_server(nomad_cluster: Cluster) -> None:
    for host in nomad_cluster.consul_servers:
        if host not in nomad_cluster.nomad_clients:  # an example may give a group both roles
            host.discover()
            assert "nomad" not in host.agents or not host.agent("nomad").pid, f"{host} runs Nomad"
