"""The files of failed units: collected by the real script, with a scripted systemd."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.deployment.failed_units import failed_units
from nomad_testkit.ssh import CommandResult

SYSTEMCTL = """#!/bin/sh
case "$*" in
  list-units*) cat failed;;
  *NRestarts*) cat restarts;;
  *) for last; do :; done; find "$PWD" -name "$last*" -type f | sort;;
esac
"""


@pytest.fixture
def folder() -> Iterator[Path]:
    """A folder that everybody may enter, unlike pytest's."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name).resolve()


def collected(folder: Path, files: dict[str, tuple[str, int]]) -> str | None:
    for name, (text, mode) in {"systemctl": (SYSTEMCTL, 0o755), **files}.items():
        (folder / name).parent.mkdir(mode=0o700, exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(mode)

    def run(script: str, **_: object) -> CommandResult:
        path = {"PATH": f"{folder}:{os.environ['PATH']}"}
        done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False, cwd=folder, env=path)
        return CommandResult(done.returncode, done.stdout, done.stderr)

    host: Any = SimpleNamespace(run=run)
    return failed_units(host, timeout=60)


def test_failed_and_restarted_units_are_shown_masked(folder: Path) -> None:
    text = collected(
        folder,
        {
            "failed": ("nomad.service loaded failed failed Nomad\n", 0o644),
            "restarts": ("NRestarts=0\nId=ssh.service\n\nNRestarts=12\nId=helper.service\n", 0o644),
            "nomad.service": ("[Service]\n# hunter2\nProtectSystem=strict\nEnvironment=DB=hunter2\n", 0o644),
            "nomad.service.private": ("[Service]\nUser=unseen\n", 0o600),
            "closed/nomad.service": ("[Service]\nUser=unseen\n", 0o644),
            "helper.service": ("ExecStart=/bin/helper hunter2\n", 0o644),
            "ssh.service": ("[Service]\n", 0o644),
        },
    )
    assert str(text).replace(f"{folder}/", "").split("\n\n") == [
        "==> closed/nomad.service, of nomad.service <==\n(not shown: not everybody may read this file)",
        "==> nomad.service, of nomad.service <==\n[Service]\nProtectSystem=strict\nEnvironment=DB=(hidden)",
        "==> nomad.service.private, of nomad.service <==\n(not shown: not everybody may read this file)",
        "==> helper.service, of helper.service <==\nExecStart=/bin/helper (hidden)\n",
    ]


def test_a_sound_host_has_none(folder: Path) -> None:
    files = {"failed": ("", 0o644), "restarts": ("NRestarts=0\nId=ssh.service\n", 0o644), "ssh.service": ("", 0o644)}
    assert collected(folder, files) is None
