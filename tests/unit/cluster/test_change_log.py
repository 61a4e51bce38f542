"""After which events `require` first wants a response from the agents."""

from fault_lab import cluster_of, recording_hosts

from nomad_testkit.changes.log import ChangeLog
from nomad_testkit.cluster.steps import step
from nomad_testkit.faults import Faults


def test_hosts_are_in_doubt_after_the_last_fault_and_after_a_step() -> None:
    server, client, other = recording_hosts(servers=1, clients=2)
    cluster = cluster_of([server, client, other])
    faults = Faults(cluster)
    with faults.block_port(4647, server):
        with faults.block_port(4647, client):
            pass
        assert cluster.fresh_evidence() == []
    assert cluster.changes.pending().keys() == {"i-1", "i-2"}
    with step(cluster, "restart", cluster.hosts[2]):
        assert "i-3" not in cluster.changes.pending()
    assert ("i-3" in cluster.changes.pending(), len(cluster.fresh_evidence())) == (True, 1)


def test_a_response_does_not_count_for_a_later_event() -> None:
    disturbances, hosts = ChangeLog(), cluster_of(recording_hosts(servers=1, clients=1)).hosts
    disturbances.touch(hosts)
    asked = disturbances.pending()
    disturbances.touch(hosts[1:])
    disturbances.settle(asked)
    assert disturbances.pending().keys() == {"i-2"}
