"""What hosts say that got stuck: of all that their agents log, the lines that name a cause."""

import os
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.cluster.log_lines import MOST_ERRORS, errors_in, parse
from nomad_testkit.cluster.stuck_hosts import stuck_hosts
from nomad_testkit.ec2.machines.spec import EXPLANATION
from nomad_testkit.redaction import remember
from nomad_testkit.ssh import CommandResult

KEY = "2026-01-02T03:04:05.000Z [ERROR] agent.server.memberlist.lan: memberlist: failed to receive: No installed keys"
JOIN = "2026-01-02T03:04:05.000Z [WARN]  agent: (LAN) couldn't join: number_of_nodes=0"


def leaderless(seconds: int) -> list[str]:
    """What a Consul agent without a leader says, from many places and for ever."""
    return [
        f'2026-01-02T03:05:{second:02}.000Z [{level}] {place}: error="No cluster leader"'
        for second in range(seconds)
        for level, place in (
            ("ERROR", "agent.anti_entropy: failed to sync remote state"),
            ("ERROR", "agent: Coordinate update error"),
            ("WARN", "agent: Syncing service failed."),
            ("ERROR", "agent.server.cert-manager: failed to handle cache update event"),
        )
    ]


def test_an_error_that_names_a_cause_outlives_what_follows_from_it() -> None:
    said = errors_in(map(parse, [KEY, JOIN, *leaderless(50)]))
    assert said[:2] == [parse(KEY).text, parse(JOIN).text]
    assert len(said) == MOST_ERRORS


def test_what_follows_is_told_where_there_is_nothing_else() -> None:
    said = errors_in(map(parse, leaderless(3)))
    assert said
    assert all("No cluster leader" in line for line in said)


def test_a_warning_without_a_level_counts_as_an_error() -> None:
    files = "http: Accept error: accept tcp 10.0.0.1:8300: accept4: too many open files; retrying in 5ms"
    warnings = [JOIN, *(f"[WARN] agent: {word}" for word in ("one", "two", "three", "four"))]
    assert files in errors_in(map(parse, [files, *warnings]))


def stuck(log: str, *, refused: str = "", address: str = "127.31.0.4", instance: str = "i-0123456789abcdef0") -> Any:
    def run(script: str, **_: object) -> CommandResult:
        unit = next((name for name in JOURNALS if f"-u {name}.service" in script), None)
        return CommandResult(0, f"1.0\x1e{JOURNALS[unit]}" if unit else log, "")

    return SimpleNamespace(
        units=lambda name: [f"{name}.service"],
        instance_id=instance,
        known_agents={},
        address=address,
        instance=SimpleNamespace(group="servers"),
        ssh=SimpleNamespace(refused=refused),
        run=run,
    )


LOG = """\x1e/var/log/user-data.log ends:
waiting for the tag own=x on 172.31.0.{n}, try {n}
"""
JOURNALS = {
    "consul": "2.0 host consul[7]: 2026-12-01T02:00:10Z [WARN]  agent: ACL not found: token b1gs33cr3t\n" * 2,
    "nomad": "2.0 host nomad[8]: ==> Failed to check for updates: no such host\n",
}


def test_what_the_embedded_ec2_explains_is_told() -> None:
    why = f"{EXPLANATION}mirror.example.org does not resolve"
    target: Any = SimpleNamespace(console=lambda instance: f"booting\n{why}\nlogin:\n")
    assert stuck_hosts([("servers-0", stuck(LOG))], target).splitlines()[-1].strip() == why


def test_a_refused_auto_join_is_shown_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    error = (
        f'[ERROR] agent: Cannot discover address: address="provider=aws tag_value={"a-" * 70}" error= '
        "| discover-aws: UnauthorizedOperation: You are not authorized. User: arn:aws:sts::1:assumed-role/web/i-1 "
        f"is not authorized to perform: ec2:DescribeInstances {'because ' * 25}"
    ).strip()
    monkeypatch.setitem(JOURNALS, "consul", f"2.0 host consul[7]: {error}")
    target: Any = SimpleNamespace(console=lambda instance: "")
    assert stuck_hosts([("clients-0", stuck(""))], target).splitlines()[2:] == [
        "    UnauthorizedOperation: role web may not ec2:DescribeInstances",
        "    consul.service warns:",
        f"      {error}",
    ]


def test_stuck_hosts_are_told_together_and_without_secrets() -> None:
    remember("b1gs33cr3t")
    target: Any = SimpleNamespace(console=lambda instance: "booting\nlogin: b1gs33cr3t\n")
    one, two = (stuck(LOG.format(n=n), address=f"127.31.0.{n}") for n in (4, 5))
    alone = stuck("", refused="nobody is not let in", address="127.31.0.6")
    said = stuck_hosts([("servers-0", one), ("servers-1", two), ("clients-0", alone)], target)
    assert said == (
        "\nservers-0 (i-0123456789abcdef0, 127.31.0.4) says, and so does "
        "servers-1 (i-0123456789abcdef0, 127.31.0.5):\n"
        "    /var/log/user-data.log ends:\n"
        "      waiting for the tag own=x on 172.31.0.4, try 4\n"
        "    consul.service warns:\n"
        "      [WARN] agent: ACL not found: token (hidden)\n"
        "clients-0 (i-0123456789abcdef0, 127.31.0.6) says:\n"
        "    SSH: nobody is not let in\n"
        "    its console ends:\n"
        "      booting\n"
        "      login: (hidden)"
    )
    assert stuck_hosts([], target) == ""


@pytest.mark.parametrize(
    ("journal", "cause"),
    [
        ("Error: cannot lock memory\nThere\nare\nseveral\nremedies", "Error: cannot lock memory"),
        ("no storage is configured", "no storage is configured"),
    ],
)
def test_a_unit_that_the_user_data_could_not_start_shows_its_journal(
    journal: str, cause: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log, journalctl = tmp_path / "user-data.log", tmp_path / "journalctl"
    log.write_text("Job for vault.service failed because the control process exited with error code.\n")
    journalctl.write_text(f'#!/bin/sh\ncase "$*" in *vault.service*) echo "{journal}" ;; esac\n')
    journalctl.chmod(0o755)
    monkeypatch.setattr("nomad_testkit.cluster.stuck_hosts.USER_DATA_LOG", str(log))
    monkeypatch.setattr("nomad_testkit.cluster.stuck_hosts.CLOUD_INIT_LOG", str(tmp_path / "missing.log"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    def run(script: str, **_: object) -> CommandResult:
        done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
        return CommandResult(done.returncode, done.stdout, done.stderr)

    host = stuck("")
    host.run = run
    target: Any = SimpleNamespace(console=lambda instance: "")
    assert stuck_hosts([("servers-0", host)], target).endswith(f"    vault.service did not start:\n      {cause}")
