"""Both topologies at once, in two workers of one session."""

import json
from typing import Any

from support.labs.pytest_runs import Project
from support.machine_state import NothingLeft

REPORT_UP = """
import json
import os
import pytest
from nomad_testkit.checks import ConsulAgents, NodesReady, NoFailedMembers, RaftPeers, SeparateServers

def report_up(cluster, signs, topology):
    signs.give(f"up-{topology}", json.dumps({
        "run": cluster.run_id,
        "worker": os.environ.get("PYTEST_XDIST_WORKER", "one"),
        "hosts": {host.instance_id: host.private_ip for host in cluster.hosts},
    }))
    signs.wait("go")
    # It has only its own hosts while the other cluster is up.
    cluster.require(NoFailedMembers(), RaftPeers(1), NodesReady(1), ConsulAgents(), within=240)

"""
COLOCATED = """
@pytest.mark.colocated
def test_together(nomad_cluster, signs):
    report_up(nomad_cluster, signs, "colocated")

"""
SEPARATE = """
@pytest.mark.separate
def test_apart(nomad_cluster, signs):
    report_up(nomad_cluster, signs, "separate")
    nomad_cluster.require(SeparateServers())
"""


def reported(project: Project, topology: str) -> dict[str, Any] | None:
    path = project.folder / f"up-{topology}"
    return dict(json.loads(path.read_text())) if path.exists() else None


def test_two_workers_of_a_session_have_a_topology_each(project: Project, nothing_left: NothingLeft) -> None:
    project.write(REPORT_UP + COLOCATED + SEPARATE)
    run = project.start("-m", "colocated or separate", "-n2")
    colocated = run.await_value("the colocated cluster", lambda: reported(project, "colocated"))
    separate = run.await_value("the separate cluster beside it", lambda: reported(project, "separate"))
    assert len(project.remembered) == 2
    project.sign("go")
    assert run.await_end() == 0, run.text
    nothing_left()
    assert "2 passed" in run.text
    assert {colocated["worker"], separate["worker"]} == {"gw0", "gw1"}
    assert set(run.deployed) == {colocated["run"], separate["run"]}
    # Both are in one cloud, so no two hosts have the same address.
    addresses = [*colocated["hosts"].values(), *separate["hosts"].values()]
    assert len(addresses) == len(set(addresses)) == 5
    assert run.text.count("starting the embedded EC2") == 1
    assert (project.remembered, project.shared) == ([], [])
