"""Consul's KV is linearizable while its servers fail in a sequence that a seed chooses and replays.

    pytest -m linearizability --nomad-fault-time 120

These tests have one cluster to themselves. The artifacts get its history and its faults.
"""

import logging
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Cluster, Example, Settings
from nomad_testkit.checks import Leader, RaftPeers
from nomad_testkit.faults import Faults, check_kv, get_checker
from nomad_testkit.suite.own_clusters import need_agent, need_nftables, own_cluster

if TYPE_CHECKING:
    from nomad_testkit.targets import Target

log = logging.getLogger(__name__)

pytestmark = [
    pytest.mark.linearizability,
    pytest.mark.nomad_topology("colocated"),
    pytest.mark.usefixtures("nomad_topology"),
    # Several workers of pytest-xdist would deploy a cluster each.
    pytest.mark.xdist_group("linearizability"),
]


@pytest.fixture(scope="module")
def nomad_cluster(nomad_settings: Settings, nomad_example: Example, nomad_target: Target) -> Iterator[Cluster]:
    """A cluster for these tests alone, without clients unless the user sets a number."""
    need_agent(nomad_example, "consul")
    get_checker(None, log.info)  # fails before anything is deployed
    with own_cluster(nomad_settings, nomad_example, nomad_target, clients=0) as cluster:
        if len(cluster.consul_servers) > 1:
            need_nftables(cluster.consul_servers)
        yield cluster


@pytest.fixture(autouse=True)
def healthy(nomad_cluster: Cluster, nomad_settings: Settings) -> None:
    """Wait until the cluster has healed from the test before."""
    servers = len(nomad_cluster.consul_servers)
    nomad_cluster.require(RaftPeers(servers, ("consul",)), Leader(), within=nomad_settings.heal_timeout)


def test_consul_kv_is_linearizable_under_a_sequence_of_faults(
    nomad_cluster: Cluster,
    nomad_faults: Faults,
    nomad_settings: Settings,
    nomad_fault_seed: int,
    nomad_fault_replay: str,
    request: pytest.FixtureRequest,
) -> None:
    outcome = check_kv(
        nomad_cluster,
        nomad_faults,
        seed=nomad_fault_seed,
        seconds=nomad_settings.fault_time,
        artifacts=nomad_settings.artifacts,
        replay=nomad_fault_replay,
    )
    request.node.user_properties.append(("linearizability", str(outcome)))
    assert {operation.server for operation in outcome.operations if operation.outcome == "ok"} == {
        host.instance_id for host in nomad_cluster.consul_servers
    }
