"""Secrets on their way to a host; tests/hosts/encrypted/test_encrypted.py has that nobody else there can read them."""

import subprocess
from pathlib import Path
from typing import Any

import pytest
from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import ROLES

from nomad_testkit.cluster import delivery
from nomad_testkit.cluster.delivery import deliver
from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.errors import WaitTimeout
from nomad_testkit.examples.security import Security
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Deadline


class LocalHost(RecordingHost):
    """A host whose commands run here, in a folder that stands in for its root."""

    def __init__(self, root: Path) -> None:
        super().__init__(1, "clients")
        self.root = root
        (root / "etc").mkdir()

    def run(self, command: str, **how: Any) -> CommandResult:
        super().run(command, **how)
        subprocess.run(["sh", "-c", command.replace("/etc/", f"{self.root}/etc/")], check=True, timeout=60)
        return CommandResult(0, "", "")

    def put(self, source: Any, remote: str, **how: Any) -> None:
        (self.root / remote.lstrip("/")).write_bytes(source)


def secrets(folder: Path) -> RunSecrets:
    return RunSecrets.create(folder, Security(gossip_encryption=True, acl=True), region="us-east-1")


def test_what_was_delivered_is_not_changed_any_more(tmp_path: Path) -> None:
    host, first = LocalHost(tmp_path), secrets(tmp_path / "first")
    for each in (first, secrets(tmp_path / "second")):
        deliver(each, ROLES, Deadline.after(30), host)
    assert (host.root / "etc/nomad-testkit/consul-agent.token").read_text() == first["consul-agent.token"]
    assert [path.name for path in (host.root / "etc").iterdir()] == ["nomad-testkit"]


def test_a_delivery_that_fails_ends_at_its_deadline_and_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(delivery, "SECONDS", 0.1)
    host = LocalHost(tmp_path)
    host.failing = "test -d"
    with pytest.raises(WaitTimeout, match=r"the run's secrets on i-1 \(172\.31\.0\.1\); last seen: (.|\n)* refused"):
        deliver(secrets(tmp_path / "secrets"), ROLES, Deadline.after(3600), host)
