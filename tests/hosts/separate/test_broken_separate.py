"""ConsulAgents and SeparateServers fail on a cluster with misplaced agents, and name the host."""

import logging
from collections.abc import Iterator

import pytest
from support.cases.verdicts import broken, pending
from support.eventually import SECONDS, eventually

from nomad_testkit import Cluster, Example
from nomad_testkit.checks import ConsulAgents, SeparateServers
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target
from nomad_testkit.wait import Ok

log = logging.getLogger(__name__)

pytestmark = pytest.mark.separate

CONFIGURATION = "/opt/consul/config/default.json"


@pytest.fixture(name="cluster", scope="module")
def _cluster(nomad_settings: Settings, nomad_target: Target) -> Iterator[Cluster]:
    """A cluster for this file alone, which is left broken."""
    example = Example.load("nomad-consul-separate-cluster").replace(
        num_consul_servers=1, num_nomad_servers=1, num_nomad_clients=1
    )
    with deployed(nomad_settings, example, target=nomad_target, progress=log.info) as made:
        yield made


def test_clients_have_a_data_volume(cluster: Cluster) -> None:
    (client,) = cluster.nomad_clients
    assert client.run("df --block-size=1G --output=size /dev/xvde/ | tail -1").stdout.strip() == "10"


def test_a_client_without_a_consul_agent_and_a_nomad_server_that_is_a_consul_server(cluster: Cluster) -> None:
    agents, separate = ConsulAgents(), SeparateServers()
    cluster.require(agents, separate, within=SECONDS)
    (client,), (server,) = cluster.nomad_clients, cluster.nomad_servers

    client.run("systemctl stop consul", sudo=True)
    missed = pending(f"no Consul client on {client.instance_id}")
    eventually("the client's agent to be missed", lambda: agents.verdict(cluster), missed.__eq__)
    assert isinstance(separate.verdict(cluster), Ok)
    client.run("systemctl start consul", sudo=True)
    cluster.require(agents, within=SECONDS)

    server.run(f'sed -i \'s/"server": false/"server": true/\' {CONFIGURATION}', sudo=True)
    server.run("systemctl restart consul", sudo=True)
    mixed = broken(f"a Consul server on {server.instance_id}")
    eventually("the server's agent to be noticed", lambda: agents.verdict(cluster), mixed.__eq__)
    mixed = broken(f"peers of both Consul and Nomad: {server.instance_id}")
    eventually("the peers to be noticed", lambda: separate.verdict(cluster), mixed.__eq__)
