"""The file systems for hosts' container images take space on the disk only while they have to, and never fill it."""

import errno
import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import wraps
from pathlib import Path

import pytest
from support.eventually import eventually

from nomad_testkit.ec2.machines.storage_disks import SPARE, StorageDisks
from nomad_testkit.files.disk_space import free_bytes
from nomad_testkit.programs import run

MIB, GIB = 2**20, 2**30
ROOM = 400 * MIB
KILLED = """
import os, signal, sys
from pathlib import Path
from nomad_testkit.ec2.machines.storage_disks import StorageDisks
folder, beside = map(Path, sys.argv[1:])
StorageDisks().mount(folder, 2**30, beside, print)
with (folder / "image").open("wb") as file:
    file.write(bytes(100 * 2**20))
    os.fsync(file)
print(os.statvfs(beside).f_bavail * 4096, flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


def with_own_mounts(test: Callable[[Path], None]) -> Callable[[Path], None]:
    """Run a test in a thread with a mount namespace, which the threads that it starts share."""

    def inside(tmp_path: Path) -> None:
        os.unshare(os.CLONE_FS | os.CLONE_NEWNS)
        run("mount", "--make-rprivate", "/")
        test(tmp_path)

    @wraps(test)
    def outside(tmp_path: Path) -> None:
        with ThreadPoolExecutor(1) as thread:
            thread.submit(inside, tmp_path).result()

    return outside


def folder_in(parent: Path, name: str) -> Path:
    (parent / name).mkdir()
    return parent / name


def small_disk(tmp_path: Path, size: int = SPARE + ROOM) -> Path:
    disk = folder_in(tmp_path, "disk")
    StorageDisks().mount(disk, size, Path("/var/tmp"), print)
    assert disk.is_mount()
    return disk


def write(file: Path, size: int) -> None:
    with file.open("wb") as opened:
        for _ in range(size // MIB):
            opened.write(bytes(MIB))
        os.fsync(opened)


def await_free(folder: Path, is_right: Callable[[int], bool]) -> None:
    eventually(f"the free space of {folder.name}", lambda: free_bytes(folder), is_right, seconds=60)


@pytest.mark.ci
@with_own_mounts
def test_hosts_together_cannot_fill_the_disk(tmp_path: Path) -> None:
    disk, disks, told = small_disk(tmp_path), StorageDisks(), list[str]()
    first, second = folder_in(tmp_path, "first"), folder_in(tmp_path, "second")
    for folder in (first, second):
        disks.mount(folder, GIB, disk, told.append)
    write(first / "image", ROOM // 2)
    await_free(second, lambda free: free < ROOM // 2)
    assert not told
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        write(second / "image", ROOM)
    assert free_bytes(disk) > SPARE - 32 * MIB
    eventually("the explanation", lambda: told, bool, seconds=60)
    assert told[0].startswith(f"the disk of this machine with {disk} is full")

    (second / "image").unlink()
    await_free(first, lambda free: free > ROOM // 4)
    disks.remove(first)
    await_free(second, lambda free: free > ROOM * 3 // 4)
    disks.remove(second)


@pytest.mark.ci
@with_own_mounts
def test_a_killed_cloud_leaves_nothing_on_the_disk(tmp_path: Path) -> None:
    disk = small_disk(tmp_path)
    before = free_bytes(disk)
    command = ["unshare", "--mount", sys.executable, "-c", KILLED, str(folder_in(tmp_path, "host")), str(disk)]
    meanwhile = int(subprocess.run(command, capture_output=True, check=False).stdout)
    assert meanwhile < before - 100 * MIB
    await_free(disk, before.__eq__)
    assert list(disk.iterdir()) == []


@with_own_mounts
def test_images_stay_in_memory_without_room_on_a_disk(tmp_path: Path) -> None:
    in_memory = folder_in(tmp_path, "memory")
    run("mount", "-t", "tmpfs", "tmpfs", in_memory)
    for beside in (small_disk(tmp_path, SPARE), in_memory, tmp_path / "missing"):
        folder = folder_in(tmp_path, f"beside-{beside.name}")
        StorageDisks().mount(folder, GIB, beside, print)
        assert not folder.is_mount()
