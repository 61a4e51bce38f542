"""A cluster that others use is disturbed only if its user allows it, and then only by what SSH can undo."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import cluster_of

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import Lacking, UsageError
from nomad_testkit.faults import Faults, check_kv, writing
from nomad_testkit.operations import Backup, cut_power, drained, restore, scale, upgrade
from nomad_testkit.operations import backup as backups
from nomad_testkit.slips import collected_blocks
from nomad_testkit.targets.connected.connection import Connection
from nomad_testkit.targets.connected.source import ConnectedSource

HERE = Connection("staging", "http://127.0.0.1:9", None, "global")
BACKUP = Backup("nt-1", b"", b"", {})
DISTURBING: dict[str, Callable[[Cluster], Any]] = {
    "kill": lambda cluster: Faults(cluster).kill("nomad", cluster.hosts[0]),
    "isolate": lambda cluster: Faults(cluster).isolate(cluster.hosts[0]),
    "fill_disk": lambda cluster: Faults(cluster).fill_disk(cluster.hosts[0]),
    "shift_clock": lambda cluster: Faults(cluster).shift_clock(60, cluster.hosts[0]),
    "delay": lambda cluster: Faults(cluster).delay(1, cluster.hosts[0]),
    "drained": lambda cluster: drained(cluster, cluster.clients[0]).__enter__(),
    "writing": lambda cluster: writing(cluster).__enter__(),
    "check_kv": lambda cluster: check_kv(cluster, Faults(cluster), seed=1, seconds=1, sequence=()),
    "restore": lambda cluster: restore(cluster, BACKUP),
    "upgrade": lambda cluster: upgrade(cluster, None),  # type: ignore[arg-type]
}
NEEDING_EC2: dict[str, Callable[[Cluster], Any]] = {
    "terminate_instance": lambda cluster: Faults(cluster).terminate_instance(cluster.hosts[0]),
    "reboot_instance": lambda cluster: Faults(cluster).reboot_instance(cluster.hosts[0]),
    "cut_power": cut_power,
    "scale": lambda cluster: scale(cluster, "servers", 5),
}


def connected(**how: Any) -> tuple[Cluster, list[RecordingHost]]:
    hosts = [RecordingHost(1, "servers"), RecordingHost(2, "clients")]
    return cluster_of(hosts, ConnectedSource(replace(HERE, **how))), hosts


@pytest.mark.parametrize("disturb", DISTURBING.values(), ids=DISTURBING)
def test_nobody_disturbs_it_unasked(disturb: Callable[[Cluster], Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backups, "_check_backup", lambda *_: None)
    cluster, hosts = connected()
    with pytest.raises(UsageError, match=r"found staging, .*`nomad-testkit connect --allow-faults` allows it"):
        disturb(cluster)
    assert [host.commands for host in hosts] == [[], []]


@pytest.mark.parametrize("disturb", NEEDING_EC2.values(), ids=NEEDING_EC2)
def test_what_only_a_clouds_api_undoes_is_always_refused(disturb: Callable[[Cluster], Any]) -> None:
    cluster, hosts = connected(allows_faults=True)
    with pytest.raises(Lacking, match="expected an EC2 API, found staging"):
        disturb(cluster)
    assert [host.commands for host in hosts] == [[], []]


@collected_blocks()  # the fault is not entered
def test_what_ssh_can_undo_is_made_if_it_is_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, _ = connected(allows_faults=True)
    assert Faults(cluster).kill("nomad", cluster.hosts[0]).what == "kill nomad on i-1"
    monkeypatch.setattr(Host, "has_ssh", False)
    with pytest.raises(UsageError, match=r"expected hosts to log in to, found i-1 .* without SSH"):
        Faults(cluster).kill("nomad", cluster.hosts[0])


def test_ssh_goes_on_through_a_partition_since_it_may_come_from_a_host_of_the_cluster() -> None:
    cluster, hosts = connected(allows_faults=True)
    for host in hosts:
        host.answers["echo $SSH_CONNECTION"] = "172.31.0.1 51234 172.31.0.2 2222"
        host.answers["nft delete table"] = ""
    with Faults(cluster).isolate(hosts[0]):
        pass
    rules = [command for host in hosts for command in host.commands if command.startswith("nft -f")]
    assert len(rules) == 2
    for table in rules:
        assert table.index("tcp sport { 2222 } accept") < table.index("saddr")
