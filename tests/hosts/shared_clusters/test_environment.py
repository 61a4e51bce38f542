"""A user's environment never redirects a test to another cluster or account."""

import pytest

from nomad_testkit import Cluster
from nomad_testkit.checks import NodesReady, RaftPeers
from nomad_testkit.targets import as_target

pytestmark = pytest.mark.nomad_topology("colocated", "separate", "encrypted")


def test_the_environment_redirects_nothing(nomad_cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = nomad_cluster.wanted_agents
    for name in ("NOMAD_ADDR", "CONSUL_HTTP_ADDR", "HTTP_PROXY", "http_proxy", "AWS_ENDPOINT_URL"):
        monkeypatch.setenv(name, "http://127.0.0.1:9")
    monkeypatch.setenv("NOMAD_TOKEN", "another cluster's")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "another cluster's")
    monkeypatch.setenv("AWS_PROFILE", "another account's")
    # A new host, because nomad_cluster's hosts keep the clients that they made before the environment changed.
    fresh = Cluster.from_description(nomad_cluster.describe(), target=nomad_cluster.target)
    try:
        fresh.require(RaftPeers(sizes.nomad_servers), NodesReady(sizes.nomad_clients))
    finally:
        fresh.close()
    ids = {host.instance_id for host in nomad_cluster.hosts}
    reservations = (
        as_target(nomad_cluster.target).client("ec2").describe_instances(InstanceIds=sorted(ids))["Reservations"]
    )
    assert {instance["InstanceId"] for reservation in reservations for instance in reservation["Instances"]} == ids
