"""The conftest.py of each set-up's repository: what its team has running while the bundled rollout replaces hosts."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from nomad_testkit import Cluster
from nomad_testkit.checks import AllocationsRunning
from nomad_testkit.faults.balancers import await_healthy_targets
from nomad_testkit.operations import traffic
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.vault import dev_vault
from nomad_testkit.targets.embedded.registry import Registry

HERE = Path(__file__).parent


@pytest.fixture(autouse=True)
def team(request: pytest.FixtureRequest) -> Iterator[None]:
    if not request.node.get_closest_marker("rollout"):
        yield
        return
    cluster: Cluster = request.getfixturevalue("nomad_cluster")
    with ExitStack() as stack:
        for archive in HERE.glob("*.tar"):
            Registry(cluster.target).load(archive)
        if (HERE / "running/vault.nomad.hcl").exists():
            stack.enter_context(dev_vault(cluster)).write("secret/data/default/shop/config", word="pineapple")
        files = sorted(HERE.glob("running/*.hcl"))
        checks = [AllocationsRunning(stack.enter_context(cluster.submitted(file, keep_id=True))) for file in files]
        cluster.require(*checks, within=WITHIN)
        requests = None
        if url := cluster.outputs.get("ingress_url"):
            await_healthy_targets(cluster, cluster.outputs["ingress_targets"], len(cluster.clients), [], WITHIN)
            requests = stack.enter_context(traffic(cluster, url))
        yield
        if requests:
            requests.require_no_loss()
        cluster.require(*checks, within=WITHIN)
    (HERE / "survived").touch()
