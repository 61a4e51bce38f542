"""The conftest.py of each set-up's repository: secrets and images for its jobs, and requests to its load balancer."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from nomad_testkit import Cluster
from nomad_testkit.faults.balancers import await_healthy_targets
from nomad_testkit.operations import traffic
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.vault import Vault
from nomad_testkit.targets.embedded.registry import Registry

HERE = Path(__file__).parent


@pytest.fixture
def nomad_vault(nomad_vault: Vault) -> Vault:
    nomad_vault.write("secret/data/default/shop/config", word="pineapple")
    return nomad_vault


@pytest.fixture
def nomad_registry(nomad_registry: Registry) -> Registry:
    nomad_registry.load(HERE / "busybox-1.tar")
    return nomad_registry


@pytest.fixture(autouse=True)
def requests_to_the_ingress(request: pytest.FixtureRequest) -> Iterator[None]:
    """The bundled rollout knows no load balancer's URL, and would start the ingress too late for these requests."""
    if not (request.node.get_closest_marker("rollout") and (job := HERE / "ingress.hcl").exists()):
        yield
        return
    cluster: Cluster = request.getfixturevalue("nomad_cluster")
    with cluster.submitted(job):
        await_healthy_targets(cluster, cluster.outputs["ingress_targets"], len(cluster.clients), [], WITHIN)
        with traffic(cluster, cluster.outputs["ingress_url"]) as requests:
            yield
        requests.require_no_loss()
    (HERE / "no-request-lost").touch()
