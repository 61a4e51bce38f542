"""After a failure, the clean-up of a cluster without a leader waits once, and not for each job."""

import pytest
from support.labs.deploying import Deploy, Variant

from nomad_testkit import Cluster
from nomad_testkit.checks import Leader
from nomad_testkit.cluster import lost_quorum
from nomad_testkit.errors import CheckFailed
from nomad_testkit.modules.bundle import fixtures_dir

pytestmark = pytest.mark.ci

JOB = fixtures_dir() / "jobs/exec.nomad.hcl"


def fail_with_two_jobs(cluster: Cluster, command: str) -> None:
    with cluster.submitted(JOB), cluster.submitted(JOB):
        cluster.servers[0].run(command, sudo=True)
        raise CheckFailed("planted")


@pytest.mark.destructive
def test_jobs_are_left_only_while_there_is_no_leader(
    deploy: Deploy, variant: Variant, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lost_quorum, "ELECTION_SECONDS", 0)
    with deploy(variant()) as cluster:
        with pytest.raises(CheckFailed, match="planted") as caught:
            fail_with_two_jobs(cluster, "systemctl stop nomad")
        assert str(caught.value.__notes__).count("is left in the cluster, which has no leader") == 2

        cluster.servers[0].run("systemctl start nomad", sudo=True)
        cluster.require(Leader(), within=300)
        with pytest.raises(CheckFailed, match="planted"):
            fail_with_two_jobs(cluster, "true")
        assert len(cluster.nomad.get("/v1/jobs")) == 2
