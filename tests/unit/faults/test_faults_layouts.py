"""Faults assume nothing of how the agents are installed, and name what they need."""

import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest
from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import cluster_of, recording_hosts, refused

from nomad_testkit.agents.installation import SCRIPT
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import Lacking
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults import Faults, Workload, check_kv
from nomad_testkit.faults.agents import _with_pid
from nomad_testkit.faults.changes import delete_data
from nomad_testkit.faults.disk import _RETURN
from nomad_testkit.faults.repairs import UNDO
from nomad_testkit.faults.workload import ConsulKey, NomadVariable, Register
from nomad_testkit.operations import replace_servers, scale
from nomad_testkit.targets import as_target

ACTIVE = "ActiveState=active\nSubState=running\nResult=success\n\n1.00 1.00\n"


@pytest.fixture
def hosts() -> list[RecordingHost]:
    made = recording_hosts(servers=1, clients=1)
    for host in made:
        host.answers = {"systemctl show": ACTIVE, "unit=": "S\n"}
    return made


@pytest.fixture
def cluster(hosts: list[RecordingHost]) -> Cluster:
    return cluster_of(hosts, MagicMock())


def test_an_agent_is_stopped_and_started_by_its_own_unit(cluster: Cluster, hosts: list[RecordingHost]) -> None:
    hosts[0].has_agent("nomad", unit="scheduler@main.service")
    with Faults(cluster).stop("nomad", hosts[0]):
        assert hosts[0].commands[-1] == "systemctl stop scheduler@main.service"
    assert hosts[0].commands[-2].endswith("systemctl start --no-block scheduler@main.service")


def test_an_agent_without_a_unit_is_refused(cluster: Cluster, hosts: list[RecordingHost]) -> None:
    hosts[0].has_agent("nomad", unit="")
    refused(Faults(cluster).kill("nomad", hosts[0]), "expected a systemd unit that runs `nomad agent`, found none")
    assert not any("kill" in command for command in hosts[0].commands)


DROP_IN = "/run/systemd/system/nomad.service.d/nomad-testkit-fault.conf"


@pytest.mark.parametrize(
    ("kind", "facts", "done"),
    [
        ("start agent", {"agent": "nomad"}, "systemctl start --no-block nomad"),
        ("start agent", {"agent": "nomad", "drop_in": DROP_IN}, f"rm -f {DROP_IN} && systemctl daemon-reload"),
        ("thaw agent", {"agent": "consul"}, "kill -CONT"),
        ("return disk", {"folder": "/d", "under": "/run/u", "path": "/d/f", "units": ["consul"]}, "units=consul\n"),
    ],
)
def test_journals_of_earlier_releases_are_undone(
    kind: str, facts: dict[str, Any], done: str, cluster: Cluster, hosts: list[RecordingHost]
) -> None:
    UNDO[kind](cluster, hosts[:1], **facts)
    assert done in next(command for command in hosts[0].commands if command != SCRIPT)


@pytest.mark.parametrize(
    ("processes", "main", "expected"),
    [
        ([(7, "nomad.service", "nomad")], 6, "7"),
        ([(7, "nomad.service", "vault"), (8, "nomad.service", "nomad")], 7, "8"),
        ([(5, "nomad-client.service", "nomad"), (7, "nomad.service", "nomad")], 6, "7"),
        ([(7, "session-1.scope", "nomad")], 6, "7"),
        ([(5, "nomad-client.service", "nomad")], 6, "6"),
        ([], 0, "nomad.service has no process"),
    ],
)
def test_a_signal_goes_to_the_agent_and_not_to_a_script_that_started_it(
    processes: list[tuple[int, str, str]], main: int, expected: str, hosts: list[RecordingHost]
) -> None:
    records = [f"process|{pid}|/{unit}|root|/bin/{name}|/|{name}|agent|" for pid, unit, name in processes]
    records.append("units|Id=nomad.service\n\nId=nomad-client.service")
    hosts[0].answers[SCRIPT] = "".join(f"\x1e{record}" for record in records).replace("|", "\x1f")
    hosts[0].has_agent("nomad", unit="nomad.service")
    script = f"systemctl() {{ echo {main}; }}; {_with_pid(hosts[0], 'nomad.service', 'echo $pid')}"
    found = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert (found.stdout if main else found.stderr, found.returncode) == (f"{expected}\n", 0 if main else 1)


def test_a_partition_drops_packets_from_advertised_addresses(cluster: Cluster, hosts: list[RecordingHost]) -> None:
    hosts[0].has_agent("nomad", address="10.8.0.1")
    hosts[0].has_agent("consul", address="fd00::1")
    hosts[1].has_agent("consul", address="127.0.0.1")
    with Faults(cluster).isolate(hosts[0]):
        assert "ip saddr { 10.8.0.1, 172.31.0.1 } drop\n    ip6 saddr { fd00::1 } drop" in hosts[1].commands[-1]
        assert "ip saddr { 172.31.0.2 } drop" in hosts[0].commands[-1]
    with pytest.raises(Lacking, match="expected a cluster on IPv4 for a delay, found fd00::1"):
        Faults(cluster).delay(1, hosts[1])


def test_a_delay_without_netem_needs_python3_on_every_host(cluster: Cluster, hosts: list[RecordingHost]) -> None:
    hosts[1].answers["for name in"] = "python3\n"
    refused(Faults(cluster).delay(1, *hosts), r"clients-0 .* found no usable netem and no python3\. throttle")
    assert not any(command.startswith("put") for host in hosts for command in host.commands)


def test_an_instance_that_nothing_would_replace_is_not_terminated(cluster: Cluster, hosts: list[RecordingHost]) -> None:
    api: Any = as_target(cluster.target).client("ec2")
    api.describe_auto_scaling_instances.return_value = {"AutoScalingInstances": []}
    api.describe_auto_scaling_groups.return_value = {"AutoScalingGroups": []}
    with pytest.raises(Lacking, match="auto scaling group replaces, found i-2 in none"):
        Faults(cluster).terminate_instance(hosts[1]).__enter__()
    with pytest.raises(Lacking, match="found i-1 in none"):
        replace_servers(cluster)
    with pytest.raises(Lacking, match="expected an auto scaling group for clients in nt-1"):
        scale(cluster, "clients", 2)
    api.terminate_instances.assert_not_called()


def test_without_consul_only_nomad_is_used(
    cluster: Cluster, hosts: list[RecordingHost], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, nomad = replace(cluster, roles=Roles((), ("servers",), ("clients",))), Mock()
    with pytest.raises(Lacking, match="expected a cluster with Consul"):
        Faults(cluster).kill("consul", hosts[0])
    with pytest.raises(Lacking, match="expected a cluster with Consul"):
        check_kv(cluster, Faults(cluster), seed=1, seconds=1)
    monkeypatch.setattr(Cluster, "nomad", nomad)
    delete_data(cluster, [], prefix="test", variable=True)
    nomad.delete_variable.assert_called_once_with("test")


def test_a_workload_on_one_agent_has_no_register_of_the_other() -> None:
    key, variable = Register(ConsulKey("a"), list), Register(NomadVariable("a"), list)
    assert (Workload([key]).consul, Workload([variable]).nomad, Workload([key, variable]).nomad) == (
        key,
        variable,
        variable,
    )
    for register, missing in ((key, "nomad"), (variable, "consul")):
        with pytest.raises(Lacking, match=f"a cluster with {missing.title()}"):
            getattr(Workload([register]), missing)


def test_a_disk_is_returned_to_an_agent_whose_unit_is_not_enabled(tmp_path: Path) -> None:
    """Systemd unloads such a unit when it stops, and then refuses `reset-failed`."""
    given = f"folder={tmp_path} under={tmp_path}/under units=nomad\n"
    systemctl = 'systemctl() { [ "$1" != reset-failed ] && echo "$@"; }\n'
    done = subprocess.run(["bash", "-c", given + systemctl + _RETURN], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "start --no-block nomad\n")
