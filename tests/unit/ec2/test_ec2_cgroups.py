import os
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.ec2.machines.cgroups import CgroupTree, parse_hierarchies
from nomad_testkit.wait import Deadline

MIXED = """\
22 1 0:20 / /sys/fs/cgroup rw - tmpfs tmpfs rw
23 22 0:21 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
24 22 0:22 / /sys/fs/cgroup/cpu,cpuacct rw,relatime - cgroup cgroup rw,cpu,cpuacct
25 22 0:23 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,xattr,name=systemd
26 22 0:24 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
"""
MIXED_OWN = "4:memory:/box/a\n3:cpu,cpuacct:/\n2:name=systemd:/\n0::/\n"


V2 = "30 22 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n"
IN_A_CONTAINER = "30 22 0:26 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n"
MOUNTED_TWICE = "23 22 0:21 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n" * 2


@pytest.mark.parametrize(
    ("mounts", "own", "expected"),
    [
        (MIXED, MIXED_OWN, {"memory/box/a": False, "cpu,cpuacct": False, "systemd": False, "unified": True}),
        (V2, "0::/system.slice/run-u1.scope\n", {"system.slice/run-u1.scope": True}),
        (IN_A_CONTAINER, "5:memory:/docker/abc/sub\n", {"memory/sub": False}),
        (MOUNTED_TWICE, "8:pids:/\n", {"pids": False}),
    ],
    ids=["hybrid", "version 2", "container", "mounted twice"],
)
def test_all_hierarchies_are_found(mounts: str, own: str, expected: dict[str, bool]) -> None:
    found = parse_hierarchies(mounts, own)
    assert list(found.items()) == [(Path("/sys/fs/cgroup", folder), v2) for folder, v2 in expected.items()]


def test_tree_of_ordinary_folders(tmp_path: Path) -> None:
    (tmp_path / "cpuset.cpus").write_text("0-1\n")
    (tmp_path / "memory.usage_in_bytes").write_text("1\n")
    tree = CgroupTree("nomad-testkit-0", {tmp_path: False})
    tree.create()
    parent = tmp_path / "nomad-testkit-0"
    (parent / "memory.usage_in_bytes").write_text("4096\n")
    (parent / "memory.stat").write_text("active_file 0\ntotal_active_file 1000\ntotal_inactive_file 96\n")
    (parent / "cpuacct.usage").write_text("2500000000\n")
    assert tree.add("i-1") == [parent / "i-1" / "cgroup.procs"]
    assert (tree.memory_bytes(), tree.cpu_seconds()) == (3000, 2.5)
    assert CgroupTree.of_parents(tree.describe()).parents == {parent: False}
    (parent / "memory.usage_in_bytes").unlink()  # real ones disappear with their cgroup
    (parent / "memory.stat").unlink()
    (parent / "cpuacct.usage").unlink()
    (parent / "i-1" / "system.slice").mkdir()
    tree.destroy(Deadline.after(1))
    assert not parent.exists()


def host_tree(tmp_path: Path, *files: str) -> tuple[CgroupTree, Path]:
    tree = CgroupTree("nomad-testkit-0", {tmp_path: False})
    tree.create()
    host = tmp_path / "nomad-testkit-0/i-1"
    host.mkdir()
    for folder in (host.parent, host):
        for name in files:
            (folder / name).write_text("")
    return tree, host


def test_a_host_can_divide_its_cgroup_but_not_raise_its_limits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tree, host = host_tree(tmp_path, "cgroup.procs", "tasks", "memory.limit_in_bytes", "devices.deny")
    given = []
    monkeypatch.setattr("os.chown", lambda path, owner, group: given.append((path, owner, group)))
    tree.add("i-1", owner=7)
    assert given == [(path, 7, 7) for path in (host, host / "cgroup.procs", host / "tasks")]
    assert (host / "devices.deny").read_text() == ""


def test_processes_of_child_cgroups_belong_to_the_host(tmp_path: Path) -> None:
    tree, host = host_tree(tmp_path, "cgroup.procs")
    (host / "cgroup.procs").write_text("7\n")
    (host / "payload").mkdir()
    (host / "payload/cgroup.procs").write_text("9\n8\n")
    assert sorted(tree.pids("i-1")) == [7, 8, 9]


def test_hosts_share_the_processors_equally_once_all_have_booted(tmp_path: Path) -> None:
    tree, host = host_tree(tmp_path, "cpu.shares")
    (host.parent / "i-2").mkdir()
    shares = [host / "cpu.shares", host.parent / "i-2/cpu.shares"]
    shares[1].write_text("")
    for name in ("i-1", "i-2"):
        tree.boots(name)
    for booted in ("i-1", "none"):
        tree.has_booted(booted)
        assert [path.read_text() for path in shares] == ["1024", "512"]
    tree.has_booted("i-2")
    assert [path.read_text() for path in shares] == ["1024", "1024"]


def test_a_frozen_host_is_thawed_after_an_error(tmp_path: Path) -> None:
    tree, host = host_tree(tmp_path, "freezer.state")
    seen = []

    def copy() -> None:
        with tree.frozen("i-1"):
            seen.append((host / "freezer.state").read_text())
            raise OSError("no room")

    with pytest.raises(OSError, match="no room"):
        copy()
    assert seen == ["FROZEN"]
    assert (host / "freezer.state").read_text() == "THAWED"


def test_a_host_without_a_cgroup_needs_no_freezing(tmp_path: Path) -> None:
    tree = CgroupTree("nomad-testkit-0", {tmp_path: False})
    with tree.frozen("i-1"):
        pass


def test_a_cgroup_may_vanish_while_its_tree_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The host's systemd removes those of its services at any time."""
    tree, host = host_tree(tmp_path)
    for name in ("cron.service", "ssh.service"):
        (host / name).mkdir()
    scandir = os.scandir

    def late(path: str) -> Any:
        if str(path).endswith(".service"):
            Path(path).rmdir()
        return scandir(path)

    monkeypatch.setattr(os, "scandir", late)
    assert tree.pids("i-1") == []
    (host / "cron.service").mkdir()
    tree.destroy(Deadline.after(1))
    assert not host.exists()


def test_a_preferred_host_and_its_cloud_have_more_until_it_ends(tmp_path: Path) -> None:
    tree, host = host_tree(tmp_path, "cpu.shares")
    clouds = host.parent / "cpu.shares"
    clouds.write_text("1024")
    tree.prefer(host.name)
    tree.has_booted("i-2")
    assert [path.read_text() for path in (clouds, host / "cpu.shares")] == ["16384", "16384"]
    tree.remove(host.name)
    assert clouds.read_text() == "1024"
