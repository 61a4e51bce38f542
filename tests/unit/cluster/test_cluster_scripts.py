"""A team's script: how it is started, what it may reach, and that nothing of it stays."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.eventually import SECONDS, eventually

from nomad_testkit.cluster import scripts
from nomad_testkit.cluster.scripts import environment_of, script_command, why_it_fails
from nomad_testkit.cluster.shell_environment import shell_environment


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("true", ""),
        ("echo one; echo two >&2; exit 3", "exited with 3: one two"),
        (f"#!{sys.executable} -S\r\nraise SystemExit('password=hunter22')\r\n", "exited with 1: password=(hidden)"),
        ("#!/no/such/shell\n", "exited with 127"),
    ],
)
def test_a_script_needs_no_permission_to_execute(tmp_path: Path, text: str, why: str) -> None:
    (script := tmp_path / "my script").write_bytes(text.encode())
    found = why_it_fails(script_command(script), os.environ, seconds=SECONDS)
    assert found.startswith(why)
    assert bool(found) == bool(why)


def test_a_script_that_hangs_is_ended() -> None:
    assert why_it_fails(["sleep", "9999"], os.environ, seconds=0.1) == "did not end within 0.1 s: (no output)"


@pytest.mark.parametrize("rest", ["exit", "wait"], ids=["the script exits", "the test is killed"])
def test_no_child_of_a_script_stays(tmp_path: Path, rest: str) -> None:
    command = ["sh", "-c", f"sleep 9999 & echo $! > {tmp_path}/new; mv {tmp_path}/new {tmp_path}/pid; {rest}"]
    program = f"import os, {scripts.__name__} as s; s.why_it_fails({command!r}, os.environ, seconds=9999); input()"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE) as test:
        try:
            eventually("the child", (tmp_path / "pid").exists)
            if rest == "wait":
                test.send_signal(signal.SIGKILL)
            command_line = Path("/proc", (tmp_path / "pid").read_text().strip(), "cmdline")
            eventually("its end", lambda: not subprocess.getoutput(f"cat {command_line} 2>/dev/null"))
        finally:
            test.kill()


def test_nomad_reaches_no_client_directly(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (nomad := tmp_path / "nomad").write_text('#!/bin/sh\necho "$NOMAD_ADDR $HTTPS_PROXY $NO_PROXY $1"; exit 1')
    nomad.chmod(0o700)
    monkeypatch.setenv("NO_PROXY", "172.16.0.0/12")
    monkeypatch.setattr("nomad_testkit.cluster.shell_environment.cached_programs", lambda _: [tmp_path])
    host = Mock(address="127.31.0.4", known_agents={}, ssh=Mock(only_way=False))
    cluster = Mock(agents=["nomad"], hosts=[host], nomad=Mock(address="http://127.31.0.4:4646"), describe=dict)
    cluster.is_connected, cluster.target.region = False, "us-east-1"
    with environment_of(cluster) as environment:
        why = why_it_fails(["nomad", "a b"], environment, seconds=SECONDS)
    assert why == "exited with 1: http://127.31.0.4:4646 http://127.0.0.1:1 127.31.0.4:4646 a b"


@pytest.mark.parametrize(
    ("script", "proxy"),
    [
        ("nomad alloc logs", "http://127.0.0.1:1"),
        ("NOMAD_ADDR=http://127.0.0.1:4646 nomad job action", "http://127.0.0.1:1"),
        ("NOMAD_ADDR=https://production nomad alloc logs", "own"),
        ("nomad job run https://example.com/web.nomad", "own"),
        ("echo $HTTPS_PROXY", "own"),
    ],
)
def test_a_shell_changes_only_how_nomad_reaches_its_cluster(tmp_path: Path, script: str, proxy: str) -> None:
    (nomad := tmp_path / "nomad").write_text("#!/bin/sh\necho $HTTPS_PROXY")
    nomad.chmod(0o700)
    lines = shell_environment({}, region="eu", servers={"nomad": "https://192.0.2.1:4646"}, programs=(tmp_path,))
    assert subprocess.getoutput(f"export HTTPS_PROXY=own\n{lines}\n{lines}\n{script}") == proxy
