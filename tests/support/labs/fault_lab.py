"""Clusters for faults, whose hosts only record their commands."""

from typing import Any, cast

import pytest

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import FaultError
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults import Fault
from nomad_testkit.runs.run import run_folder
from support.fakes.recording_host import RecordingHost

ROLES = Roles(("servers",), ("servers",), ("clients",))


def recording_hosts(servers: int, clients: int) -> list[RecordingHost]:
    """Make hosts i-1, i-2 and so on, the servers first."""
    groups = ["servers"] * servers + ["clients"] * clients
    return [RecordingHost(number, group) for number, group in enumerate(groups, 1)]


def cluster_of(hosts: list[Any], target: object = None) -> Cluster:
    """Make cluster nt-1 of these hosts, and the folder of its run."""
    folder = run_folder("nt-1")
    folder.mkdir(parents=True, exist_ok=True)
    return Cluster("nt-1", cast("Any", target), hosts, ROLES, "admin", folder / "key")


def refused(fault: Fault, match: str) -> FaultError:
    """Enter a fault that must be refused, and return the error."""
    with pytest.raises(FaultError, match=match) as caught, fault:
        pytest.fail("it was made")
    return caught.value
