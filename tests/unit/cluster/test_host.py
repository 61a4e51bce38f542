"""A host: lazy clients, what systemd says of units, and the journal, without a connection."""

from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from nomad_testkit.agents.agent import AGENTS, Agent
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.errors import CommandFailed, HostError
from nomad_testkit.examples.roles import Roles
from nomad_testkit.examples.security import Security
from nomad_testkit.ssh import CommandResult
from nomad_testkit.targets.network import Instance

INSTANCE = Instance("i-1", "servers", "running", "172.31.16.5", "127.31.16.5", "us-east-1a", "ami-1")


class Scripted:
    """Stands in for a host's SSH connection: one output for every command."""

    status = 0

    def __init__(self, stdout: str) -> None:
        self.stdout = stdout
        self.commands: list[tuple[str, bool]] = []

    def run(self, command: str, *, timeout: float, check: bool, sudo: bool) -> CommandResult:
        self.commands.append((command, sudo))
        if check and self.status != 0:
            raise CommandFailed("127.31.16.5", command, self.status, self.stdout, "")
        return CommandResult(self.status, self.stdout, "")

    def close(self) -> None:
        self.commands.append(("close", False))


def host(stdout: str = "", **options: Any) -> tuple[Host, Scripted]:
    options["agents"] = [Agent(name, unit=name) for name in AGENTS]
    made = Host(INSTANCE, address="127.31.16.5", ssh_user="admin", key_path=Path("no-such-key"), **options)
    script: Any = Scripted(stdout)
    made.ssh = script
    return made, script


def test_a_host_of_a_cluster_has_its_name_in_every_error() -> None:
    made = Host(INSTANCE, address="127.31.16.5", ssh_user="admin", key_path=Path("no-such-key"))
    Cluster("nt-1", cast("Any", None), [made], Roles(("servers",), ("servers",), ()), "admin", Path("key"))
    assert str(made) == "servers-0 (i-1, 127.31.16.5)"
    with pytest.raises(HostError, match=r"cannot use no-such-key as SSH key for servers-0 \(i-1, 127\.31\.16\.5\)"):
        made.run("true")
    made.move(INSTANCE, "127.31.16.9")
    assert made.ssh.name == "servers-0 (i-1, 127.31.16.9)"


def test_what_a_host_says_shows_no_secret(tmp_path: Path) -> None:
    secrets = RunSecrets.create(tmp_path / "secrets", Security(acl=True), region="us-east-1")
    token = secrets["nomad-management.token"]
    made, script = host(f"token {token}\n", secrets=secrets)
    assert made.journal("nomad") == "token (hidden)\n"
    assert made.run("cat token").stdout == f"token {token}\n"  # asked for, and not shown to anyone
    script.status = 1
    with pytest.raises(CommandFailed) as caught:
        made.run(f"login {token}")
    assert str(caught.value) == "127.31.16.5: `login (hidden)` ended with status 1: token (hidden)"
    assert caught.value.__cause__ is None
    assert caught.value.__suppress_context__


def test_a_host_that_comes_back_elsewhere_is_reached_there() -> None:
    made = Host(INSTANCE, address="127.31.16.5", ssh_user="admin", key_path=Path("no-such-key"), ssh_port=2222)
    before, client = made.ssh, made.nomad
    made.move(INSTANCE, "127.31.16.5")
    assert (made.ssh is before, made.nomad is client) == (True, True)
    elsewhere = replace(INSTANCE, public_ip="203.0.113.2")
    made.move(elsewhere, "203.0.113.2")
    assert (str(made), made.instance) == ("i-1 (203.0.113.2)", elsewhere)
    assert (made.ssh.address, made.ssh.user, made.ssh.port) == ("203.0.113.2", "admin", 2222)
    assert made.nomad.address == "http://203.0.113.2:4646"


def test_an_answer_of_systemctl_that_lacks_a_unit_is_refused() -> None:
    made, _ = host("Failed to connect to bus\n")
    with pytest.raises(HostError, match=r"i-1 .*: expected the states of consul nomad, found 'Failed"):
        made.unit_states("consul", "nomad")


def test_the_journal_is_read_as_root_and_names_are_quoted() -> None:
    made, script = host("line\n")
    assert made.journal("consul; reboot", lines=3) == "line\n"
    assert script.commands == [("journalctl -u 'consul; reboot' --no-pager -o cat -n 3", True)]
