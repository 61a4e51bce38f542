"""The kernel's own rules for cgroups of version 2, on this machine's unified hierarchy.

Where that is not the only hierarchy, it has few controllers, which the tests use instead of those that hosts need.
"""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from support.eventually import eventually

from nomad_testkit.ec2.machines import cgroups
from nomad_testkit.ec2.machines.cgroups import CgroupTree
from nomad_testkit.wait import Deadline

NAME = f"nomad-testkit-test-{os.getpid()}"
BOOT = """\
set -e
echo $$ > "$1/cgroup.procs"
mkdir -p "$1/payload/init.scope"
echo $$ > "$1/payload/init.scope/cgroup.procs"
echo "+$2" > "$1/cgroup.subtree_control"
echo "+$2" > "$1/payload/cgroup.subtree_control"
"""
"""What systemd-nspawn does in a host's cgroup, and then the host's systemd."""


@pytest.fixture(scope="module")
def root() -> Path:
    """The root of the hierarchy, which has kernel threads that no other cgroup can have."""
    mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    return next(Path(mount[1]) for mount in mounts if mount[2] == "cgroup2")


@pytest.fixture(scope="module")
def controller(root: Path) -> Iterator[str]:
    """A controller for hosts. The root shares it afterwards only if it did before."""
    available = (root / "cgroup.controllers").read_text().split()
    shared = (root / "cgroup.subtree_control").read_text().split()
    name = "pids" if "pids" in available else available[0]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cgroups, "_V2_CONTROLLERS", (name,))
        yield name
    if name not in shared:
        (root / "cgroup.subtree_control").write_text(f"-{name}")


@pytest.fixture
def scope(root: Path) -> Iterator[Path]:
    """A cgroup with a process, like that in which systemd-run starts a cloud."""
    folder = root / f"{NAME}.scope"
    folder.mkdir()
    process = subprocess.Popen(["sleep", "infinity"])
    try:
        (folder / "cgroup.procs").write_text(str(process.pid))
        yield folder
    finally:
        process.kill()
        process.wait()
        for path in (*folder.glob("*/"), folder):
            eventually("the cgroup to be empty", partial(removed, path))


def removed(folder: Path) -> bool:
    with contextlib.suppress(OSError):
        folder.rmdir()
    return not folder.exists()


@pytest.mark.parametrize("below", ["root", "scope"])
def test_a_host_enters_its_cgroup_at_every_boot(below: str, controller: str, request: pytest.FixtureRequest) -> None:
    tree = CgroupTree(NAME, {request.getfixturevalue(below): True})
    tree.create()
    try:
        for _ in range(2):
            (entry,) = tree.add("i-1")
            boot = ["sh", "-c", BOOT, "sh", str(entry.parent), controller]
            done = subprocess.run(boot, capture_output=True, text=True, check=False)
            assert (done.returncode, done.stderr) == (0, "")
            assert controller in (entry.parent / "cgroup.controllers").read_text().split()
    finally:
        tree.destroy(Deadline.after(20))
    assert not any(parent.exists() for parent in tree.parents)
