"""Swap files, which a host checks and lists as a kernel would, and never uses."""

import errno
import os
import resource
import stat
from pathlib import Path

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.calls import Call
from nomad_testkit.ec2.machines.kernel.record import SWAP, Record
from nomad_testkit.ec2.machines.syscalls import closing_fd, descriptor_of

_SIGNATURE = b"SWAPSPACE2"
_ALLOCATED = 16 << 20
"""The bytes of a large swap file. A host's disk is this machine's memory, and swapon refuses a sparse file."""
_MOST_FILES = 28


class Swap:
    """The swap of one host, whose root is the user `base`; the file `table` is its /proc/swaps."""

    def __init__(self, base: int, table: Path, record: Record) -> None:
        self._base, self.table, self._record = base, table, record
        self._requested: dict[str, int] = {}
        self._active: dict[str, int] = {}

    @property
    def total(self) -> int:
        """The bytes of all active files."""
        return sum(tuple(self._active.values()))

    def boot(self, root: ImageRoot) -> None:
        """Activate the files of /etc/fstab, which systemd ignores in a container, and no others."""
        self._active.clear()
        for fields in map(str.split, (root.start("etc/fstab", 1 << 20) or b"").decode(errors="replace").splitlines()):
            if fields[2:3] == ["swap"] and fields[0].startswith("/") and "noauto" not in "".join(fields[3:4]):
                self._activate(root, fields[0])
        self._list()

    def switch(self, call: Call) -> int:
        """Carry out swapon(2) or swapoff(2), and return the errno. Raises OSError."""
        if call.user != self._base:
            return errno.EPERM
        given = os.fsdecode(call.memory(call.arguments[0], 4096).partition(b"\0")[0])
        path = os.path.normpath((call.process / "cwd").readlink() / given)
        if call.name == "swapon":
            error = self._activate(ImageRoot(call.process / "root"), path)
        else:
            error = errno.EINVAL if self._active.pop(path, None) is None else 0
        self._list()
        return error

    def allocate(self, call: Call) -> int | None:
        """Carry out fallocate(2) for a new file with "swap" in its path, and return the errno. Raises OSError."""
        number, mode, offset, length = call.arguments[:4]
        path = str((call.process / f"fd/{number}").readlink())
        if mode or offset or "swap" not in path.lower() or call.program != "fallocate":
            return None
        with closing_fd(descriptor_of(call.pid, number)) as file:
            facts, disk = os.fstat(file), os.fstatvfs(file)
            if not stat.S_ISREG(facts.st_mode) or facts.st_size > _ALLOCATED or len(self._requested) > _MOST_FILES:
                return None
            if length > disk.f_bavail * disk.f_frsize:
                return errno.ENOSPC
            os.posix_fallocate(file, 0, _ALLOCATED)
        self._requested[path] = length
        self._record.add(SWAP, path)
        return 0

    def _activate(self, root: ImageRoot, path: str) -> int:
        page = resource.getpagesize()
        header = root.start(path, page) or b""
        if path in self._active:
            return errno.EBUSY
        if len(header) < page or not header.endswith(_SIGNATURE) or len(self._active) >= _MOST_FILES:
            return errno.EINVAL
        last_page = int.from_bytes(header[1028:1032], "little")
        self._active[path] = self._requested[path] - page if path in self._requested else last_page * page
        self._record.add(SWAP, path)
        return 0

    def _list(self) -> None:
        lines = ["Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n"]
        for priority, (path, size) in enumerate(self._active.items(), 2):
            escaped = path.replace(" ", "\\040")
            lines.append(f"{escaped:<39} file\t\t{size >> 10}\t\t0\t\t-{priority}\n")
        self.table.write_text("".join(lines), errors="surrogateescape")
