"""What only an image of the bundled template has, and the tests of the suite `ami` that concern the kit's installer."""

import math
import re
from dataclasses import replace

import pytest

from nomad_testkit import Host, Settings
from nomad_testkit.checks import AGENTS, AgentName
from nomad_testkit.suite import test_ami as suite

OPEN_FILES = 65536
"""LimitNOFILE of both agents' units."""


def found(host: Host, command: str) -> list[str]:
    """List the lines that a command prints, which must succeed."""
    return host.run(command, sudo=True).stdout.splitlines()


@pytest.mark.parametrize("agent", AGENTS)
def test_it_has_no_configuration_and_no_data_yet(agent: str, nomad_ami_host: Host) -> None:
    assert not found(nomad_ami_host, f"find /opt/{agent}/config /opt/{agent}/data -mindepth 1")


@pytest.mark.parametrize("agent", AGENTS)
def test_its_unit_is_not_enabled_before_run_makes_it(agent: AgentName, nomad_ami_host: Host) -> None:
    installed = nomad_ami_host.agents[agent]
    assert (installed.binary, installed.unit, installed.pid) == (f"/opt/{agent}/bin/{agent}", "", 0)


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("/opt/consul/bin/run-consul", "--server"),
        ("/opt/consul/bin/run-consul --server --client", "--client"),
        ("/opt/consul/bin/run-consul --server --no-such-option", "--no-such-option"),
        ("/opt/consul/bin/run-consul --server --enable-gossip-encryption", "gossip-encryption-key"),
        ("/opt/nomad/bin/run-nomad", "--server"),
        ("/opt/nomad/bin/run-nomad --server", "--num-servers"),
        ("/opt/nomad/bin/run-nomad --server --num-servers 0", "--num-servers"),
        ("/opt/nomad/bin/run-nomad --client --num-servers 3", "--num-servers"),
    ],
)
def test_bad_options_are_refused(command: str, said: str, nomad_ami_host: Host) -> None:
    agent = command.split("/")[2]
    ended = nomad_ami_host.run(command, sudo=True, check=False)
    assert (ended.status, said in ended.stderr) == (2, True), ended.stderr
    assert not found(nomad_ami_host, f"find /opt/{agent}/config -type f; find /etc/systemd -name {agent}.service")


def test_cloud_init_has_forgotten_the_builder(nomad_ami_host: Host) -> None:
    (previous,) = found(nomad_ami_host, "cat /var/lib/cloud/data/previous-instance-id")
    # Newer versions of cloud-init name the instance itself from the second stage on.
    assert previous in ("NO_PREVIOUS_INSTANCE_ID", nomad_ami_host.instance_id)
    assert found(nomad_ami_host, "ls /var/lib/cloud/instances") == [nomad_ami_host.instance_id]
    logged = set(re.findall(r"instances/(i-[0-9a-f]+)", nomad_ami_host.read("/var/log/cloud-init.log", sudo=True)))
    assert logged == {nomad_ami_host.instance_id}


def test_nothing_of_the_build_is_left(nomad_ami_host: Host) -> None:
    assert not found(nomad_ami_host, "find /tmp /var/tmp -type f -not -path '*/systemd-private-*'")
    assert not found(nomad_ami_host, "find /root /home /tmp -name .aws -o -name '.*_history' -o -name nomad-testkit")
    assert not found(nomad_ami_host, "find /var/log -path '*/journal/*' -not -path \"*/$(cat /etc/machine-id)*\"")


def test_the_clock_shows_utc(nomad_ami_host: Host) -> None:
    assert found(nomad_ami_host, "date +%z") == ["+0000"]


def test_enough_files_can_be_open(nomad_ami_host: Host) -> None:
    shown = nomad_ami_host.run(
        "ulimit -Hn; systemctl show --value -p DefaultLimitNOFILE; cat /proc/sys/fs/nr_open;"
        " awk '/^Max open files/ {print $5}' /proc/1/limits"
    ).stdout.split()
    login, service, kernel, init = (math.inf if limit in ("unlimited", "infinity") else int(limit) for limit in shown)
    # A login cannot have more than init, whose limit a container gets from the machine.
    assert login >= min(OPEN_FILES, init)
    assert min(service, kernel) >= OPEN_FILES


@pytest.mark.parametrize(
    ("agent", "named", "spoil", "undo"),
    [
        ("nomad", "bin/nomad is regular file root 755", "chown root bin/nomad", "chown nomad bin/nomad"),
        ("consul", "data is directory consul 777; expected directory consul 750", "chmod 777 data", "chmod 750 data"),
        ("consul", "/opt/consul/config is missing", "mv config other", "mv other config"),
        ("nomad", "is no link", "mv /usr/local/bin/nomad link", "mv link /usr/local/bin/nomad"),
        ("consul", "the user consul is consul:", "usermod -s /bin/sh consul", "usermod -s /usr/sbin/nologin consul"),
    ],
    ids=["owner", "mode", "folder", "link", "login"],
)
def test_a_change_to_the_installers_files_is_named(
    agent: AgentName, named: str, spoil: str, undo: str, nomad_ami_host: Host
) -> None:
    assert suite.by_our_installer(nomad_ami_host, nomad_ami_host.agents[agent])  # or the suite would skip its test
    nomad_ami_host.run(f"cd /opt/{agent} && {spoil}", sudo=True)
    try:
        with pytest.raises(AssertionError, match=re.escape(named)):
            suite.test_its_files_are_owned_by_its_user_and_in_their_modes(agent, nomad_ami_host)
    finally:
        nomad_ami_host.run(f"cd /opt/{agent} && {undo}", sudo=True)


def test_a_configuration_without_a_unit_is_validated(nomad_ami_host: Host) -> None:
    nomad_ami_host.put(b"no_such_key = 1\n", "/opt/nomad/config/own.hcl", sudo=True)
    try:
        with pytest.raises(AssertionError, match=r"own\.hcl: unexpected keys no_such_key"):
            suite.test_its_configuration_is_valid("nomad", nomad_ami_host)
    finally:
        nomad_ami_host.run("rm /opt/nomad/config/own.hcl", sudo=True)


def test_another_version_is_noticed(nomad_ami_host: Host, nomad_settings: Settings) -> None:
    other = replace(nomad_settings, consul_version="9.9.9", ami=None)
    with pytest.raises(AssertionError, match=rf"consul is {nomad_settings.consul_version}; expected 9\.9\.9"):
        suite.test_the_agent_is_the_version_that_was_asked_for("consul", nomad_ami_host, other)
    given = replace(other, ami="ami-0123456789abcdef0")
    suite.test_the_agent_is_the_version_that_was_asked_for("consul", nomad_ami_host, given)


def test_testinfra_uses_the_hosts_own_connection(nomad_ami_host: Host) -> None:
    look = nomad_ami_host.testinfra
    assert look is nomad_ami_host.testinfra
    assert look.file("/etc/passwd").contains("^consul:")
    assert look.run("printf %s", "it's quoted").stdout == "it's quoted"
    assert look.user().name == nomad_ami_host.ssh.user
    with look.sudo():
        assert look.user().name == "root"
    assert look.service("ssh").is_running
    assert look.package("openssh-server").is_installed
