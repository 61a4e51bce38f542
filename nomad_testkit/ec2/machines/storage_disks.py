"""File systems on this machine's disk, for the container images of hosts.

Each is in a sparse file without a name, behind a loop device that detaches itself. So the kernel frees its space
however the cloud ends, and no file that a host has written is visible on this machine. Hosts cannot open the device.

Together they may be larger than the disk. A write that the disk refused would be lost long after it had succeeded on
the host, so each file system offers no more than the disk has left.
"""

import contextlib
import errno
import fcntl
import logging
import os
import stat
import struct
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.ec2.machines.host_mounts import unmount
from nomad_testkit.ec2.machines.syscalls import attach_mount, closing_fd, open_file_system
from nomad_testkit.errors import MachineError

log = logging.getLogger(__name__)

SPARE = 512 * 2**20
"""Bytes of the disk that hosts leave free: for the run's own files, and for what they write between two looks."""
_LEAST = 256 * 2**20
"""Bytes of room below which a new host gets no file system, so that one without containers still boots."""
_INTERVAL = 0.25
_BLOCK = 4096
_OWN_RESERVE = 4096
"""Blocks that ext4 holds back by default, for metadata."""
_FORMAT = (
    *("-q", "-F", "-m", "0", "-b", str(_BLOCK), "-O", "^has_journal,^resize_inode,sparse_super2"),
    *("-E", "nodiscard,lazy_itable_init=1,num_backup_sb=0"),
)
"""No journal and no backups: nothing is left to recover after a crash."""
_OPTIONS = dict.fromkeys(("discard", "nobarrier", "noinit_itable"))
"""With `discard`, a deleted file frees its space on the machine's disk."""
_GET_FREE, _CONFIGURE, _AUTOCLEAR, _DIRECT_IO = 0x4C82, 0x4C0A, 4, 16
_LOOP_CONFIG = struct.Struct("II52xI240x")
"""The file, the block size and the flags of loop(4)'s struct loop_config."""


@dataclass(frozen=True, slots=True)
class _Disk:
    """One mounted file system."""

    mount: Path
    file: int
    """The descriptor of the file that it is in."""
    reserve: Path
    """The kernel's setting of how many of its blocks nobody may use."""
    on_full: Callable[[], None]

    def unwritten(self) -> int:
        """Return the bytes that its host has written, and that take no space on the machine's disk yet."""
        inside = os.statvfs(self.mount)
        return max(0, (inside.f_blocks - inside.f_bfree) * _BLOCK - os.fstat(self.file).st_blocks * 512)

    def offer(self, room: int) -> None:
        """Let its host write at most so many more bytes."""
        inside = os.statvfs(self.mount)
        self.reserve.write_text(str(max(_OWN_RESERVE, inside.f_bfree - max(0, room) // _BLOCK)))


class StorageDisks:
    """The file systems of all hosts of a cloud."""

    def __init__(self) -> None:
        self._disks: dict[Path, _Disk] = {}
        self._lock = threading.Lock()
        self._watch: threading.Thread | None = None

    def mount(self, folder: Path, size: int, beside: Path, explain: Callable[[str], None]) -> None:
        """Mount an empty file system of `size` bytes, which is on the disk of the directory `beside`.

        A machine that cannot do so leaves `folder` as it is. `explain` is called while that disk is full.
        """
        full = (
            f"the disk of this machine with {beside} is full, so hosts cannot store container images; "
            "free some space there"
        )
        try:
            disk = self._create(folder, size, beside, lambda: explain(full))
        except (OSError, MachineError) as error:
            log.warning("%s stays in memory: %s", folder, error)
            return
        with self._lock:
            self._disks[folder] = disk
            if self._watch is None:
                self._watch = threading.Thread(target=self._keep_within_disks, name="disks of hosts", daemon=True)
                self._watch.start()

    def remove(self, folder: Path) -> None:
        """Free the space of the file system at a folder, if there is one."""
        with self._lock:
            if disk := self._disks.pop(folder, None):
                unmount(folder)
                folder.rmdir()  # hosts that have started since have a copy of the mount, which only this removes
                os.close(disk.file)

    def _create(self, folder: Path, size: int, beside: Path, on_full: Callable[[], None]) -> _Disk:
        if programs.run("stat", "--file-system", "--format=%T", beside, error=MachineError).strip() == "tmpfs":
            raise MachineError(f"{beside} is in memory too")
        with contextlib.ExitStack() as undo:
            with tempfile.TemporaryFile(dir=beside) as unnamed:
                file = os.dup(unnamed.fileno())
            undo.callback(os.close, file)
            with self._lock:
                room = self._room(file)
            if room < _LEAST:
                raise MachineError(f"the disk with {beside} is full")
            outside = os.fstatvfs(file)
            os.ftruncate(file, min(size, outside.f_blocks * outside.f_frsize))
            programs.run("mkfs.ext4", *_FORMAT, f"/proc/{os.getpid()}/fd/{file}", error=MachineError)
            with (
                _loop_device(file, folder) as device,
                open_file_system("ext4", options={"source": str(device), **_OPTIONS}) as mount,
            ):
                attach_mount(mount, folder)
            undo.callback(unmount, folder)
            (folder / "lost+found").rmdir()
            disk = _Disk(folder, file, Path("/sys/fs/ext4", device.name, "reserved_clusters"), on_full)
            disk.offer(room)
            undo.pop_all()
        return disk

    def _room(self, file: int) -> int:
        """Return the bytes that hosts may still write to the disk with a file; call it with the lock."""
        outside, device = os.fstatvfs(file), os.fstat(file).st_dev
        unwritten = sum(disk.unwritten() for disk in self._disks.values() if os.fstat(disk.file).st_dev == device)
        return outside.f_bavail * outside.f_frsize - unwritten - SPARE

    def _keep_within_disks(self) -> None:
        while True:
            time.sleep(_INTERVAL)
            with self._lock:
                files = {os.fstat(disk.file).st_dev: disk.file for disk in self._disks.values()}
                rooms = {device: self._room(file) for device, file in files.items()}
                for disk in self._disks.values():
                    room = rooms[os.fstat(disk.file).st_dev]
                    with contextlib.suppress(OSError):  # the other hosts still need their limits
                        disk.offer(room)
                        if room < _OWN_RESERVE * _BLOCK:
                            disk.on_full()


@contextlib.contextmanager
def _loop_device(file: int, folder: Path) -> Iterator[Path]:
    """Yield the node of a loop device for a file, which lasts as long as the block or a mount. Raises OSError.

    The node is beside `folder`, since a container's /dev is missing the devices that were added after its start.
    """
    # Without direct I/O, each page would be cached twice.
    config = _LOOP_CONFIG.pack(file, _BLOCK, _AUTOCLEAR | _DIRECT_IO)
    with closing_fd(os.open("/dev/loop-control", os.O_RDWR | os.O_CLOEXEC)) as control:
        while True:
            number = fcntl.ioctl(control, _GET_FREE)
            node = folder.with_name(f"loop{number}")
            major, minor = map(int, Path("/sys/block", node.name, "dev").read_text().split(":"))
            os.mknod(node, stat.S_IFBLK | 0o600, os.makedev(major, minor))
            try:
                with closing_fd(os.open(node, os.O_RDWR | os.O_CLOEXEC)) as device:
                    try:
                        fcntl.ioctl(device, _CONFIGURE, config)
                    except OSError as error:
                        if error.errno == errno.EBUSY:  # another host or program has just taken it
                            continue
                        raise
                    yield node
                    return
            finally:
                node.unlink()
