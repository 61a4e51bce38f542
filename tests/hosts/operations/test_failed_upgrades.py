"""An upgrade to a program that does not start is rolled back.

The bundled test is imported, so that it and this one share a cluster.
"""

import hashlib
import re
from pathlib import Path

import pytest

from nomad_testkit import Cluster
from nomad_testkit.checks import AGENTS, RunsVersion, leader_of
from nomad_testkit.errors import AgentSourceError, DeployError
from nomad_testkit.operations import Agent, require_healthy, upgrade
from nomad_testkit.suite.test_upgrade import *  # noqa: F403
from nomad_testkit.suite.test_upgrade import HEALS, OLD
from nomad_testkit.suite.test_upgrade import pytestmark as bundled_marks

pytestmark = [*bundled_marks]

NO_AGENT = Path("/usr/bin/true")


@pytest.fixture(scope="module", autouse=True)
def _starts_old(nomad_cluster: Cluster) -> None:
    """Fail where the bundled test would be skipped."""
    nomad_cluster.require(RunsVersion("consul", OLD), within=120)


def test_another_program_is_refused_and_one_that_does_not_start_is_rolled_back(
    nomad_cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "text").write_text("Consul v1.16.3\n")
    for wrong, said in (
        (tmp_path / "text", "is not a Linux executable"),
        (NO_AGENT, "expected for example 'Consul v1.14.0'"),
    ):
        with pytest.raises(AgentSourceError, match=said):
            upgrade(nomad_cluster, wrong)

    leader = leader_of(nomad_cluster, "consul")
    version = leader.consul.version()
    # Systemd takes Consul for started when it says so, and Nomad as soon as it is executed.
    for name in AGENTS:
        old = leader.api(name).version()
        new = f"{old.rpartition('.')[0]}.99"
        said = rf"{name} {re.escape(new)} does not start on \S+ \(i-\w+, .*, which has {re.escape(old)} again"
        pretender = Agent(name, new, NO_AGENT, hashlib.sha256(NO_AGENT.read_bytes()).hexdigest(), "given")
        with pytest.raises(DeployError, match=said):
            upgrade(nomad_cluster, pretender)
        require_healthy(nomad_cluster)
    nomad_cluster.require(RunsVersion("consul", version), within=HEALS)
    assert leader_of(nomad_cluster, "consul") == leader
    for host in nomad_cluster.hosts:
        assert host.run("ls /opt/consul/bin | grep -E 'new|old|part'", check=False).stdout == ""
