"""An upgrade of the hosts' agents: where it goes on, and what it refuses beforehand."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import cluster_of

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.downloads.agents import Agent
from nomad_testkit.errors import AgentApiError, DeployError, HostError, UsageError
from nomad_testkit.operations import upgrade
from nomad_testkit.ssh import CommandResult

PROGRAM = "/opt/consul/bin/consul"
SHA256 = "ab" * 32


ACTIVE = "ActiveState=active\nSubState=running\nNRestarts={}\n\n1000.0 1.0\n"
READS = {
    "uname -m": "x86_64",
    "readlink": f"{PROGRAM}\n",
    "sha256sum": f"{SHA256}  {PROGRAM}.new\n",
    "systemctl show": ACTIVE.format(0),
    "journalctl": "unknown flag\n",
}


class AgentHost(RecordingHost):
    """A host with a Consul whose version is that of its program, once the unit has been restarted."""

    def __init__(self, number: int, group: str) -> None:
        super().__init__(number, group)
        self.running, self.port, self.answers = "1.13.9", 8300, dict(READS)
        self.refusals = 0
        """How many more requests its agent refuses, because it is starting."""

    @property
    def done(self) -> list[str]:
        """The commands that change something."""
        return [command for command in self.commands if not command.startswith(tuple(READS))]

    @property
    def consul(self) -> Any:
        return self

    @property
    def nomad(self) -> Any:
        return self

    def version(self) -> str:
        self.refusals -= 1
        if not self.running or self.refusals >= 0:
            raise AgentApiError("consul", self.address, None, "connection refused")
        return self.running

    def leader(self) -> str:
        return f"172.31.0.1:{self.port}"

    def run(self, command: str, *, timeout: float = 60.0, check: bool = True, sudo: bool = False) -> CommandResult:
        if command.startswith("systemctl restart"):
            self.running = "1.14.0" if command.endswith("consul") else "1.11.3"
        return super().run(command, timeout=timeout, check=check, sudo=sudo)


@pytest.fixture
def hosts() -> list[AgentHost]:
    return [AgentHost(number, "servers" if number < 4 else "clients") for number in range(1, 6)]


@pytest.fixture
def cluster(hosts: list[AgentHost], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cluster:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setattr(Cluster, "require", lambda *_, **__: None)
    return cluster_of(hosts)


NEW = Agent("consul", "1.14.0", Path("/new/consul"), SHA256, "given")


def test_an_interrupted_upgrade_goes_on_where_it_was(cluster: Cluster, hosts: list[AgentHost]) -> None:
    hosts[1].running = hosts[4].running = "1.14.0"
    order: list[Host] = []
    upgrade(cluster, NEW, between=order.append)
    assert order == [hosts[2], hosts[0], hosts[3]]
    assert hosts[1].done == hosts[4].done == []


def test_a_program_that_was_damaged_on_its_way_is_never_started(cluster: Cluster, hosts: list[AgentHost]) -> None:
    other = Agent("consul", "1.14.0", Path("/new/consul"), "cd" * 32, "given")
    with pytest.raises(DeployError, match=f"has SHA-256 {SHA256}; expected {'cd' * 32}, that of /new/consul"):
        upgrade(cluster, other)
    assert hosts[1].done == [f"put {PROGRAM}.new", f"rm -f {PROGRAM}.new"]


def test_a_step_that_nomad_does_not_support_is_told_with_smaller_ones(cluster: Cluster, hosts: list[AgentHost]) -> None:
    for host in hosts:
        host.running, host.port = "1.6.1", 4647
    new = replace(NEW, name="nomad", version="1.11.3")
    with pytest.warns(UserWarning, match=r"from 1\.6\.1 to 1\.11\.3; upgrade to 1\.7\.7, then 1\.9\.7 first"):
        upgrade(cluster, new)


@pytest.mark.parametrize(
    ("number", "facts", "said"),
    [
        (2, {"running": "1.14.1"}, r"is consul 1\.14\.0, older than 1\.14\.1 on i-3: Consul cannot be downgraded"),
        (3, {"answers": {"uname -m": "aarch64"}}, "/new/consul is for amd64, but i-4 is arm64; expected a program"),
    ],
)
def test_what_cannot_be_is_refused_before_anything_is_done(
    cluster: Cluster, hosts: list[AgentHost], number: int, facts: dict[str, Any], said: str
) -> None:
    vars(hosts[number]).update(facts)
    with pytest.raises(UsageError, match=said):
        upgrade(cluster, NEW)
    assert all(host.done == [] for host in hosts)


def test_a_host_that_does_not_answer_keeps_all_from_being_upgraded(
    cluster: Cluster, hosts: list[AgentHost], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("nomad_testkit.checks.retries.START_SECONDS", 0)
    hosts[4].running = ""
    with pytest.raises(DeployError, match=r"nothing was upgraded.* clients-1 \(i-5, .*connection refused"):
        upgrade(cluster, NEW)
    assert all(host.done == [] for host in hosts)


def test_an_agent_that_is_still_starting_is_waited_for(cluster: Cluster, hosts: list[AgentHost]) -> None:
    hosts[4].refusals = 2
    upgrade(cluster, NEW)
    assert {host.running for host in hosts} == {"1.14.0"}


def test_the_hosts_own_binary_and_unit_are_used(cluster: Cluster, hosts: list[AgentHost]) -> None:
    hosts[0].has_agent("consul", unit="hashi-consul", binary="/usr/bin/consul")
    upgrade(cluster, NEW)
    assert {"readlink -e /usr/bin/consul", "systemctl restart hashi-consul"} <= set(hosts[0].commands)


def test_an_agent_without_a_unit_keeps_all_from_being_upgraded(cluster: Cluster, hosts: list[AgentHost]) -> None:
    hosts[4].has_agent("consul", unit="")
    with pytest.raises(HostError, match=r"clients-1 .*expected a systemd unit"):
        upgrade(cluster, NEW)
    assert all(host.done == [] for host in hosts)
