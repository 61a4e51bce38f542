"""An agent's own errors: chosen from its journal and its log files by the real script, with a scripted systemd."""

import os
import subprocess
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.agents.agent import Agent
from nomad_testkit.cluster.agent_logs import last_errors
from nomad_testkit.cluster.stuck_hosts import stuck_hosts
from nomad_testkit.errors import HostError
from nomad_testkit.ssh import CommandResult

BOOT = 1_700_000_000
VOLUME = "client setup failed: node setup failed: failed to validate volume db, err: stat /srv/db: no such file"
FATAL = f"==> Error starting agent: {VOLUME}"
STARTS = "==> Starting Nomad agent..."
BLOCKED = "[WARN] agent: Node info update blocked by ACLs: node=a"
LEADERLESS = '[ERROR] agent: Coordinate update error: error="No cluster leader"'
SYSTEMD = "systemd[1]: nomad.service: Failed with result 'exit-code'."


def at(second: int, text: str) -> str:
    return f"    {datetime.fromtimestamp(BOOT + second, UTC).isoformat()} {text}"


@pytest.fixture
def host(tmp_path: Path) -> Any:
    """A host whose journal is the file `journal`, whose unit is the file `unit` and whose agent reads `nomad.hcl`."""
    programs = {
        "journalctl": f'case "$*" in *" -u "*) cat journal;; *) echo "{BOOT}.0 host kernel: boot";; esac',
        "systemctl": "case $1 in cat) cat unit;; *) echo 0;; esac",
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    def run(script: str, **_: object) -> CommandResult:
        path = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
        done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False, cwd=tmp_path, env=path)
        return CommandResult(done.returncode, done.stdout, done.stderr)

    agent = Agent("nomad", unit="nomad.service", config_paths=(str(tmp_path / "nomad.hcl"),))
    return SimpleNamespace(run=run, units=lambda name: [agent.unit], known_agents={"nomad": agent})


def write_journal(folder: Path, lines: list[str]) -> None:
    entries = (line if line == SYSTEMD else f"nomad[7]: {line}" for line in lines)
    (folder / "journal").write_text("".join(f"{BOOT + 1}.{n:06} host {entry}\n" for n, entry in enumerate(entries)))


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (
            [STARTS, FATAL, at(1, f'[ERROR] agent: error starting agent: error="{VOLUME}"'), *[SYSTEMD] * 40] * 5,
            [FATAL],
        ),
        ([STARTS, at(1, "[ERROR] of the start before"), STARTS, FATAL, STARTS], [FATAL]),
        (
            ["==> data_dir cannot be empty", "Usage: nomad agent", "  -retry  Fail after errors"],
            ["==> data_dir cannot be empty"],
        ),
        (["==> 2 errors occurred:", "\t* no a", "\t* no b", ""], ["==> 2 errors occurred: * no a * no b"]),
        ([at(n, text) for n in range(9) for text in (BLOCKED, LEADERLESS)], [BLOCKED, LEADERLESS]),
        ([at(1, BLOCKED), at(2, "[ERROR] no key fits")], ["[ERROR] no key fits"]),
        (['{"@level":"error","@module":"a","@message":"no key","n":1}'], ["[ERROR] a: no key: n=1"]),
        (["sh: 1: /opt/bin/run: not found"], ["sh: 1: /opt/bin/run: not found"]),
        ([at(1, "[ERROR] bad: token=b1gs33cr3tb1gs33cr3t")], ["[ERROR] bad: token=(hidden)"]),
        (["==> WARNING: Bootstrap mode enabled!", STARTS, at(1, "[INFO] an error is retried"), SYSTEMD], []),
        ([STARTS, "==> Failed to check for updates: no such host", "==> Bulletin [critical]: upgrade (url)"], []),
    ],
    ids=["loop", "last start", "usage", "list", "warning", "old warning", "json", "wrapper", "secret", "sound", "news"],
)
def test_errors_in_the_journal(host: Any, tmp_path: Path, lines: list[str], expected: list[str]) -> None:
    write_journal(tmp_path, lines)
    assert last_errors(host, "nomad") == expected


@pytest.mark.parametrize(
    ("file", "setting"),
    [
        ("unit", "StandardOutput=append:{}/nomad-1.log"),
        ("unit", "ExecStart=/bin/sh -c 'nomad agent >> {}/nomad-1.log 2>&1'"),
        ("nomad.hcl", 'log_file = "{}/"'),
        ("nomad.hcl", '{{"log_file": "{}/nomad.log"}}'),
    ],
)
def test_errors_in_a_log_file(host: Any, tmp_path: Path, file: str, setting: str) -> None:
    write_journal(tmp_path, [STARTS, at(1, "[ERROR] before it logged to the file"), SYSTEMD])
    (tmp_path / file).write_text(setting.format(tmp_path) + "\n")
    (tmp_path / "nomad-1.log").write_text(f"{STARTS}\n{FATAL}\n")
    assert last_errors(host, "nomad") == [FATAL]


def test_errors_before_the_boot_do_not_count(host: Any, tmp_path: Path) -> None:
    (tmp_path / "unit").write_text(f"StandardError=file:{tmp_path}/log\n")
    (tmp_path / "log").write_text("\n".join([at(-9, "[ERROR] old"), FATAL, STARTS, at(5, "[INFO] ready")]))
    assert last_errors(host, "nomad") == []


def test_an_unreachable_host_has_no_errors(host: Any) -> None:
    def run(*_: object, **__: object) -> None:
        raise HostError("no answer")

    host.run = run
    assert last_errors(host, "nomad") == []


def test_a_stuck_host_shows_the_error_in_a_log_file(host: Any, tmp_path: Path) -> None:
    (tmp_path / "unit").write_text(f"StandardOutput=append:{tmp_path}/log\n")
    (tmp_path / "log").write_text(f"{FATAL}\n")
    vars(host).update(instance_id="i-1", address="127.31.0.4", instance=None, ssh=SimpleNamespace(refused=""))
    target: Any = SimpleNamespace(console=lambda instance: "")
    assert stuck_hosts([("clients-0", host)], target).endswith(f"nomad.service warns:\n      {FATAL}")
