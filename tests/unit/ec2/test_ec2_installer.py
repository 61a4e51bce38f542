"""The warden installs HAProxy for its cloud."""

import sys
from pathlib import Path

import pytest

from nomad_testkit.ec2.installer import Installer, start_installer
from nomad_testkit.errors import Ec2Error


def test_a_failure_is_reported_and_a_success_is_not_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    python = tmp_path / "python"
    python.write_text('#!/bin/sh\necho "$* through $http_proxy"; exit 1\n')
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))
    monkeypatch.setenv("PATH", str(tmp_path))
    with start_installer({"http_proxy": "ours"}) as warden:
        installer = Installer(warden)
        with pytest.raises(
            Ec2Error, match=r"doctor --fix --optional.*: -m nomad_testkit.setup --install haproxy through ours"
        ):
            installer.require_haproxy()
        python.write_text(f"#!/bin/sh\n/bin/mv $0 {tmp_path}/haproxy\n")
        installer.require_haproxy()
        installer.require_haproxy()
    assert (tmp_path / "haproxy").exists()
