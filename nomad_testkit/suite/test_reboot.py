"""Hosts come back from a reboot as they were, and a new client can join.

    pytest --pyargs nomad_testkit.suite -m reboot --nomad-infrastructure my-cluster
    pytest --pyargs nomad_testkit.suite -m reboot --nomad-attach dev

These tests use the session's cluster, after all others. They are collected only if -m mentions `reboot`, or if this
module is an argument.
"""

from collections.abc import Mapping

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.scenarios.jobs.verdicts import surviving
from nomad_testkit.scenarios.reboot import hosts as reboots
from nomad_testkit.scenarios.reboot.coming_back import not_tried
from nomad_testkit.scenarios.reboot.next_boot import comparing_starts
from nomad_testkit.suite.late_failures import failing_at_end
from nomad_testkit.suite.own_jobs import job_options, provided_jobs

pytestmark = [pytest.mark.reboot, pytest.mark.nomad_needs("disruption", "shell")]


def leave_out(cluster: Cluster, action: str, reasons: Mapping[str, str], total: int) -> None:
    """List why some of so many hosts or groups are not tested, and skip a test of none."""
    names = {why: ", ".join(name for name in reasons if reasons[name] == why) for why in reasons.values()}
    if len(reasons) == total:
        told = "; ".join(f"{some}: {why}" for why, some in names.items())
        pytest.skip(f"no {action} {told}" if told else "needs an eligible client that is no server")
    for why, some in names.items():
        not_tried(cluster, f"{action} {some}", why)


def test_clients_come_back(nomad_cluster: Cluster, nomad_settings: Settings, request: pytest.FixtureRequest) -> None:
    """The project's jobs run meanwhile, and have to work afterwards."""
    clients = [
        host for hosts in reboots.client_groups(nomad_cluster).values() for host in hosts[: reboots.CLIENTS_A_GROUP]
    ]
    leave_out(nomad_cluster, "reboot of", {}, len(clients))
    jobs = provided_jobs(request, nomad_cluster, nomad_settings)
    options = job_options(request, nomad_settings, jobs)
    with (
        failing_at_end(request) as results,
        surviving(nomad_cluster, "reboot", jobs, settle=nomad_settings.job_settle_time, options=options) as proved,
    ):
        with comparing_starts(nomad_cluster, clients, results):
            reboots.reboot_clients(nomad_cluster, clients, within=nomad_settings.heal_timeout)
        proved.verify()


def test_servers_come_back(nomad_cluster: Cluster, nomad_settings: Settings, request: pytest.FixtureRequest) -> None:
    servers = reboots.all_servers(nomad_cluster)
    spared = {host.name: why for host in servers if (why := reboots.spared(nomad_cluster, host))}
    leave_out(nomad_cluster, "reboot of", spared, len(servers))
    chosen = [host for host in servers if host.name not in spared]
    with failing_at_end(request) as results, comparing_starts(nomad_cluster, chosen, results):
        reboots.reboot_servers(nomad_cluster, chosen, within=nomad_settings.heal_timeout)


@pytest.mark.nomad_needs("ec2")
def test_a_new_client_joins(nomad_cluster: Cluster, nomad_settings: Settings) -> None:
    clients = [hosts[-1] for hosts in reboots.client_groups(nomad_cluster).values()]
    kept = {host.instance.group: why for host in clients if (why := reboots.irreplaceable(nomad_cluster, host))}
    leave_out(nomad_cluster, "new host in", kept, len(clients))
    for client in (host for host in clients if host.instance.group not in kept):
        reboots.replace_client(nomad_cluster, client, within=nomad_settings.heal_timeout)
