"""Each basic function of the cluster, used once.

    pytest --pyargs nomad_testkit.suite -m basics --nomad-infrastructure my-cluster

These tests use the session's cluster, after the cluster tests and before the reboots. They are collected only if -m
mentions `basics`, or if this module is an argument. None depends on another.
"""

from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Cluster
from nomad_testkit.plugin.audit_hooks import warn_of
from nomad_testkit.scenarios.basics import (
    IsWaived,
    try_daily_operations,
    try_drain,
    try_job_types,
    try_reading_secrets,
    try_restarts,
)

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

pytestmark = [pytest.mark.basics, pytest.mark.nomad_needs("dedicated", "shell")]


@pytest.fixture(name="is_waived")
def _is_waived(nomad_cluster: Cluster, _nomad_waivers: tuple[Waiver, ...]) -> IsWaived:
    """What a project accepts in the audit does not fail it here."""
    from nomad_testkit.audit.waivers import is_waived  # only here, since it loads the whole audit

    groups = {host.name: host.instance.group for host in nomad_cluster.hosts}
    return lambda rule, host: is_waived(_nomad_waivers, rule, host.name, groups)


@pytest.mark.nomad_needs("nomad")
def test_each_job_type_runs(nomad_cluster: Cluster) -> None:
    try_job_types(nomad_cluster)


def test_daily_operations_work(nomad_cluster: Cluster) -> None:
    try_daily_operations(nomad_cluster)


@pytest.mark.nomad_needs("nomad")
def test_tasks_see_no_secret_of_the_agents(
    nomad_cluster: Cluster, is_waived: IsWaived, request: pytest.FixtureRequest
) -> None:
    """A file that a task reads only by Nomad's default capabilities just warns."""
    exposed = try_reading_secrets(nomad_cluster, is_waived=is_waived)
    files = ", ".join(sorted({file for files in exposed.values() for file in files}))
    found = f"an exec task has the capability dac_override, and so reads the agents' secrets in {files}"
    warn_of(request.node, "secret-in-chroot", exposed, found)


@pytest.mark.nomad_needs("nomad")
def test_a_client_drains_and_returns(nomad_cluster: Cluster) -> None:
    try_drain(nomad_cluster)


def test_tasks_survive_restarts_of_the_agents(nomad_cluster: Cluster, is_waived: IsWaived) -> None:
    """It comes last, since an agent may not return."""
    try_restarts(nomad_cluster, is_waived=is_waived)
