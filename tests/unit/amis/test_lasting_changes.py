"""What differs between any two builds is left out, and nothing else."""

import hashlib
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.fakes.ami_trees import write_tree

from nomad_testkit.amis.mix.changes import Difference
from nomad_testkit.amis.mix.listing import lasting_changes
from nomad_testkit.amis.mix.shown import change_lines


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


@pytest.mark.parametrize(
    ("files", "listed"),
    [
        ({"/var/log/nomad/": ""}, ["/var/log/nomad"]),
        ({"/var/log/nomad/old/a": "", "/var/log/nomad/b": ""}, ["/var/log/nomad"]),
        ({"/var/log/journal/0a1b/system.journal": ""}, ["/var/log/journal"]),
        ({"/srv/app/a.pid": ""}, ["/srv"]),
        ({"/srv/a.pid": "", "/srv/a.conf": ""}, ["/srv/a.conf"]),
        ({"/root/.cache/pip/a": "", "/root/.bash_history": "", "/var/lib/chrony/drift": ""}, []),
        ({"/etc/mailname": "a", "/etc/netplan/50-cloud-init.yaml": "a", "/var/lib/cloud/instance": "-> a"}, []),
    ],
)
def test_a_directory_counts_although_its_files_do_not(tmp_path: Path, files: Any, listed: list[str]) -> None:
    common = dict.fromkeys(("/var/log/", "/var/lib/chrony/", "/var/lib/cloud/", "/root/", "/etc/netplan/"), "")
    more, fewer = write_tree(tmp_path / "more", common | files), write_tree(tmp_path / "fewer", common)
    for old, new in ((more, fewer), (fewer, more)):
        assert [one.name for one in lasting_changes(Difference.between(old, new))] == listed


def test_no_line_of_a_decrypted_file_is_shown(tmp_path: Path) -> None:
    path = "/etc/sysctl.d/a.conf"
    old, new = (write_tree(tmp_path / one, {path: f"vm.swappiness = {one}\n"}) for one in "12")
    trees = Difference.between(old, new)
    secret = replace(trees, secret_digests=frozenset([hashlib.sha256(b"vm.swappiness = 2\n").hexdigest()]))
    assert ["swappiness" in str(change_lines(one.changes[0], one)) for one in (trees, secret)] == [True, False]
