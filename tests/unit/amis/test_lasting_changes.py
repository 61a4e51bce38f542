"""What differs between any two builds is left out, and nothing else."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from ami_trees import write_tree

from nomad_testkit.amis.mix.changes import Difference
from nomad_testkit.amis.mix.listing import lasting_changes


@pytest.mark.parametrize(
    ("path", "old", "new", "is_listed"),
    [
        ("/var/log/syslog", "a", "b", False),
        ("/etc/machine-id", "a", "b", False),
        ("/etc/machine-id", "", "b", True),
        ("/etc/hosts", "10.0.0.1 ip-10-0-0-1", "10.0.0.2 ip-10-0-0-2", False),
        ("/etc/hosts", "10.9.9.1 db", "10.9.9.2 db", True),
        ("/root/.ssh/authorized_keys", "ssh-rsa A packer_1", "ssh-rsa B packer_2", False),
        ("/root/.ssh/authorized_keys", "ssh-rsa A ann", "ssh-rsa B bob", True),
        ("/etc/shadow", "a:!:20001:0", "a:!:20002:0", False),
        ("/etc/passwd", "a:x:20001:0", "a:x:20002:0", True),
        ("/etc/ssh/ssh_host_rsa_key", ("a", 0o600), ("b", 0o644), True),
    ],
)
def test_files(tmp_path: Path, path: str, old: Any, new: Any, is_listed: bool) -> None:
    before = write_tree(tmp_path / "old", {path: old, "/etc/hostname": "ip-10-0-0-1"})
    now = write_tree(tmp_path / "new", {path: new, "/etc/hostname": "ip-10-0-0-2"})
    assert [one.name for one in lasting_changes(Difference.between(before, now))] == ([path] if is_listed else [])
