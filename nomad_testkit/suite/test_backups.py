"""A fresh cluster takes the place of a lost one, by the snapshots of Consul and Nomad.

    pytest -m operations

These tests deploy two small clusters of their own, one after the other.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Cluster, Example, Settings
from nomad_testkit.checks import AllocationsRunning, DeploymentSucceeds, ServiceHealthy, node_ids
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.operations import Backup, restore, save
from nomad_testkit.suite.own_clusters import need_agent, need_clients, own_cluster, read_values, write_value

if TYPE_CHECKING:
    from nomad_testkit.targets import Target


pytestmark = [
    pytest.mark.operations,
    pytest.mark.nomad_topology("colocated"),
    pytest.mark.usefixtures("nomad_topology"),
    pytest.mark.xdist_group("small clusters"),
]

HEALS = 240.0
_WITHOUT_ACLS = "needs a cluster without ACLs: the backup would bring the lost cluster's tokens"
OUTSIDE = {
    "Node": "outside",
    "Address": "192.0.2.7",
    "Service": {"Service": "payments", "Port": 7000, "Tags": ["external"]},
}


@dataclass(frozen=True)
class Lost:
    """What is known of the lost cluster."""

    backup: Backup
    job_id: str
    node_ids: frozenset[str]


def ids_of_nodes(cluster: Cluster) -> frozenset[str]:
    """Return the ids of all nodes and members that the servers list."""
    return frozenset(node for ids in node_ids(cluster).values() for node in ids.values() if node)


@pytest.fixture(scope="module", name="lost")
def lost_fixture(nomad_settings: Settings, nomad_example: Example, nomad_target: Target) -> Lost:
    """Deploy a cluster, save it while a job runs, and destroy it."""
    need_agent(nomad_example, "nomad")
    if nomad_example.security.acl:
        pytest.skip(_WITHOUT_ACLS)
    with own_cluster(nomad_settings, nomad_example, nomad_target, servers=1, clients=1) as old:
        if old.secrets and (old.secrets.access.nomad_token or old.secrets.access.consul_token):
            pytest.skip(_WITHOUT_ACLS)  # Terraform's ACLs are known only now
        need_clients(old, 1)
        write_value(old, "backups/value", "saved")
        if old.has("consul"):
            assert old.consul.put_key("backups/key", b"\0saved\xff")
            old.consul.put("/v1/catalog/register", OUTSIDE)
        with probe_job(old, "http", count=None) as job:
            old.require(AllocationsRunning(job), ServiceHealthy(job.name, job.count), within=HEALS)
            # A deployment that still ran would reach its progress deadline on the fresh cluster.
            old.require(DeploymentSucceeds(job), within=HEALS)
            return Lost(save(old), job.id, ids_of_nodes(old))


@pytest.fixture(scope="module")
def nomad_cluster(
    lost: Lost, nomad_settings: Settings, nomad_example: Example, nomad_target: Target
) -> Iterator[Cluster]:
    """The fresh cluster."""
    with own_cluster(nomad_settings, nomad_example, nomad_target, servers=1, clients=1) as cluster:
        yield cluster


def test_a_fresh_cluster_goes_on_with_the_state_of_a_lost_one(nomad_cluster: Cluster, lost: Lost) -> None:
    own = ids_of_nodes(nomad_cluster)
    assert own.isdisjoint(lost.node_ids)
    restore(nomad_cluster, lost.backup)

    assert read_values(nomad_cluster, "backups/value") == dict.fromkeys(nomad_cluster.agents, "saved")
    if nomad_cluster.has("consul"):
        assert nomad_cluster.consul.get_key("backups/key") == b"\0saved\xff"
        (registered,) = nomad_cluster.consul.health("payments")
        assert (registered["Node"]["Address"], registered["Service"]["Tags"]) == ("192.0.2.7", ["external"])
    assert nomad_cluster.nomad.job(lost.job_id)["Version"] == 0

    job = nomad_cluster.job(lost.job_id)
    nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, job.count), within=HEALS)
    assert {alloc["NodeID"] for alloc in job.running()} <= own
    assert ids_of_nodes(nomad_cluster) == own
