"""Tests of the cluster: it forms, and it runs a job."""

from nomad_testkit.checks import AllocationsRunning, NodesReady, RaftPeers, ServiceHealthy


def test_it_forms(nomad_cluster):
    nomad_cluster.require(RaftPeers(1), NodesReady(2), within=60)


def test_a_job_runs(nomad_cluster):
    with nomad_cluster.submitted("bundled:web", count=2) as job:
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, 2), within=60)
        # .raw is python-nomad's client, for calls that the kit's client has no method for.
        groups = nomad_cluster.nomad.raw.job.get_summary(job.id)["Summary"].values()
        assert [(group["Running"], group["Queued"], group["Failed"]) for group in groups] == [(2, 0, 0)]
