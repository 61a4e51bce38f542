"""Operations refuse what a real cluster cannot do.

The bundled tests are imported, so that they and these share a cluster.
"""

import pytest

from nomad_testkit import Cluster
from nomad_testkit.errors import UsageError
from nomad_testkit.operations import drained, scale
from nomad_testkit.suite.test_operations import *  # noqa: F403


def test_a_server_is_no_client_to_drain(nomad_cluster: Cluster) -> None:
    with (
        pytest.raises(UsageError, match="expected one of the cluster's Nomad clients"),
        drained(nomad_cluster, nomad_cluster.servers[0]),
    ):
        pass


def test_an_unknown_group_and_no_servers_are_refused(nomad_cluster: Cluster) -> None:
    (group,) = nomad_cluster.roles.nomad_servers
    with pytest.raises(UsageError, match=f"there is no group 'nobody'; expected one of .*{group}"):
        scale(nomad_cluster, "nobody", 3)
    with pytest.raises(UsageError, match=f"hosts of {group}: expected a number: at least 1, found 0"):
        scale(nomad_cluster, group, 0)
