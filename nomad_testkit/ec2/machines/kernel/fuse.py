"""A small server of the FUSE protocol (fuse(4)), for folders of one-line settings.

libfuse mounts only in the namespace of its own process, and its bindings would need it on every machine.
"""

import contextlib
import errno
import os
import stat
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol

from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.machines.syscalls import MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, open_file_system

DEVICE = "/dev/fuse"
_LOOKUP, _GETATTR, _SETATTR, _READLINK, _OPEN, _READ, _WRITE, _STATFS, _RELEASE = 1, 3, 4, 5, 14, 15, 16, 17, 18
_INIT, _OPENDIR, _READDIR, _RELEASEDIR, _ACCESS = 26, 27, 28, 29, 34
_UNANSWERED = (2, 36, 42)  # FORGET, INTERRUPT, BATCH_FORGET
_CHANGES_OF_FOLDERS = (6, 8, 9, 10, 11, 12, 13, 35, 45)  # from SYMLINK to LINK, CREATE, RENAME2
_ATOMIC_O_TRUNC, _CACHE_SYMLINKS, _DIRECT_IO = 1 << 3, 1 << 23, 1
_HEAD = struct.Struct("=IIQQIII4x")
_PAGE = 4096
_CACHED = 2**31
"""Seconds for which the kernel remembers a name that exists, so that most reads never come here."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A folder, a file or a link."""

    mode: int
    target: str = ""


FOLDER, WRITABLE, READ_ONLY = Entry(stat.S_IFDIR | 0o555), Entry(stat.S_IFREG | 0o644), Entry(stat.S_IFREG | 0o444)


class Tree(Protocol):
    """The content of a file system. Paths are relative, and the root is the empty one. Methods raise OSError."""

    names_stay: bool
    """Whether a name that exists does so until the host ends."""

    def entry(self, path: str) -> Entry:
        """Return what is at a path."""

    def names(self, path: str) -> Iterable[str]:
        """List a folder."""

    def read(self, path: str) -> str:
        """Return the text of a file."""

    def write(self, path: str, text: str, pid: int) -> None:
        """Take what a process of the host's root writes to a file."""


def failure(number: int) -> OSError:
    """Return the error that a host gets as this errno."""
    return OSError(number, os.strerror(number))


class FileSystem:
    """One mount of a tree, whose files belong to the user `owner`. Raises OSError if the machine has no FUSE.

    This process must never use the mount: if it were killed while it waits for itself, it could not end.
    """

    def __init__(self, tree: Tree, owner: int) -> None:
        self._tree, self._owner = tree, owner
        self._paths, self._nodes = ["", ""], {"": 1}
        self._looked_up: dict[str, bytes] = {}
        """Attributes by path, which the kernel requests again after each read."""
        self.device = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
        """Readable when there is a request."""

    def mount(self) -> contextlib.AbstractContextManager[int]:
        """Open the unattached mount for a block."""
        options = {"fd": str(self.device), "rootmode": "40000", "user_id": "0", "group_id": "0", "allow_other": None}
        attributes = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC
        return open_file_system("fuse", attributes, {"source": "embedded-ec2", **options})

    def close(self) -> None:
        """Make all further calls on the mount fail."""
        os.close(self.device)

    def answer(self) -> None:
        """Answer one request. Raises OSError once the mount is gone."""
        try:
            request = os.read(self.device, 4 * _PAGE)
        except BlockingIOError, FileNotFoundError:  # its process was killed
            return
        _, operation, unique, node, user, _, pid = _HEAD.unpack_from(request)
        if operation in _UNANSWERED:
            return
        try:
            error, body = 0, self._carry_out(operation, self._paths[node], request[_HEAD.size :], user, pid)
        except OSError as refusal:
            error, body = refusal.errno or errno.EIO, b""
        except Exception as crash:  # without an answer the host would hang
            log_crash(f"the simulated {self._paths[node]}", crash)
            error, body = errno.EIO, b""
        with contextlib.suppress(FileNotFoundError):
            os.write(self.device, struct.pack("=IiQ", 16 + len(body), -error, unique) + body)

    def _carry_out(self, operation: int, path: str, data: bytes, user: int, pid: int) -> bytes:
        if operation == _LOOKUP:
            path = f"{path}/{os.fsdecode(data[:-1])}".lstrip("/")
            attributes = self._looked_up[path] = self._attributes(path)
            cached = _CACHED if self._tree.names_stay else 0
            return struct.pack("=QQQQII", self._nodes[path], 0, cached, _CACHED, 0, 0) + attributes
        if operation in (_GETATTR, _SETATTR):
            known = self._looked_up.get(path) if self._tree.names_stay else None
            return struct.pack("=QII", _CACHED, 0, 0) + (known or self._attributes(path))
        if operation == _READLINK:
            return os.fsencode(self._tree.entry(path).target)
        if operation in (_OPEN, _ACCESS):
            (wanted,) = struct.unpack_from("=I", data)
            if wanted & (os.O_ACCMODE if operation == _OPEN else os.W_OK):
                self._require_writable(path, user)
            return struct.pack("=QII", 0, _DIRECT_IO, 0) if operation == _OPEN else b""
        if operation in (_READ, _READDIR, _WRITE):
            offset, size = struct.unpack_from("=8xQI", data)
            if operation == _READDIR:
                return self._listing(path, offset, size)
            if operation == _READ:
                return self._tree.read(path).encode()[offset : offset + size]
            if offset == 0:  # like the kernel, which ignores the rest of a number
                self._tree.write(path, data[40 : 40 + size].decode(errors="replace"), pid)
            return struct.pack("=II", size, 0)
        return _constant_answer(operation, data)

    def _require_writable(self, path: str, user: int) -> None:
        if not path:  # by this, systemd still knows to skip the units that need the real kernel
            raise failure(errno.EROFS)
        if user != self._owner or self._tree.entry(path) not in (WRITABLE, FOLDER):
            raise failure(errno.EACCES)

    def _node(self, path: str) -> int:
        if path not in self._nodes:
            self._nodes[path] = len(self._paths)
            self._paths.append(path)
        return self._nodes[path]

    def _attributes(self, path: str) -> bytes:
        entry, owner = self._tree.entry(path), self._owner
        return struct.pack("=QQ44xIIII4xI4x", self._node(path), len(entry.target), entry.mode, 1, owner, owner, _PAGE)

    def _listing(self, path: str, offset: int, size: int) -> bytes:
        listed = b""
        names = [".", "..", *sorted(self._tree.names(path))]  # sysctl skips the first two, whatever they are
        for number, name in enumerate(names[offset:], offset + 1):
            encoded, node = os.fsencode(name), self._node(f"{path}/{name}".lstrip("/"))
            one = struct.pack("=QQII", node, number, len(encoded), 0) + encoded + bytes(-len(encoded) % 8)
            if len(listed) + len(one) > size:
                break
            listed += one
        return listed


def _constant_answer(operation: int, data: bytes) -> bytes:
    if operation == _INIT:
        (offered,) = struct.unpack_from("=12xI", data)
        return struct.pack("=IIII4xI40x", 7, 28, _PAGE, offered & (_ATOMIC_O_TRUNC | _CACHE_SYMLINKS), _PAGE)
    if operation == _STATFS:
        return struct.pack("=40xIII28x", _PAGE, 255, _PAGE)
    if operation == _OPENDIR:
        return bytes(16)
    if operation in (_RELEASE, _RELEASEDIR):
        return b""
    # For a file that does not exist, procfs answers so too.
    raise failure(errno.ENOENT if operation in _CHANGES_OF_FOLDERS else errno.ENOSYS)
