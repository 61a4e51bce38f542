"""The check of linearizability finds a real violation.

The bundled test is imported, so that it and this one share a cluster.
"""

import pytest

from nomad_testkit import Cluster
from nomad_testkit.errors import CheckFailed
from nomad_testkit.faults import Faults, FaultStep, check_kv
from nomad_testkit.suite.test_linearizability import *  # noqa: F403


def test_stale_reads_of_a_server_that_is_cut_off_are_found(
    nomad_cluster: Cluster, nomad_faults: Faults, nomad_fault_seed: int
) -> None:
    cut_off = [FaultStep("partition", 1, pause=1, lasts=4)]
    with pytest.raises(CheckFailed) as caught:
        check_kv(nomad_cluster, nomad_faults, seed=nomad_fault_seed, seconds=5, sequence=cut_off, reads="stale")
    assert str(caught.value).startswith("Consul KV is not linearizable with stale reads: ")
    assert f"--nomad-fault-seed {nomad_fault_seed} --nomad-fault-time 5" in str(caught.value)
