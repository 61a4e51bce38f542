"""Linux system calls that Python has no function for.

Builds for an old C library, such as conda-forge's, are also missing those for pidfds and memfds.
"""

import contextlib
import ctypes
import os
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

# These numbers are the same on every architecture.
_OPEN_TREE, _MOVE_MOUNT, _FSOPEN, _FSCONFIG, _FSMOUNT, _OPENAT2, _MOUNT_SETATTR = 428, 429, 430, 431, 432, 437, 442
_AT_FDCWD = -100
_AT_EMPTY_PATH = 0x1000
_OPEN_TREE_CLONE = 1
_OPEN_TREE_CLOEXEC = os.O_CLOEXEC
_MOVE_MOUNT_F_EMPTY_PATH = 4
_FSCONFIG_SET_FLAG, _FSCONFIG_SET_STRING, _FSCONFIG_CMD_CREATE = 0, 1, 6
_AT_RECURSIVE, _MS_PRIVATE = 0x8000, 1 << 18
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN, _PIDFD_GETFD = 424, 434, 438
_MFD_CLOEXEC = 1
_MOUNT_ATTR_IDMAP = 0x100000
MOUNT_ATTR_RDONLY, MOUNT_ATTR_NOSUID, MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC = 1, 2, 4, 8
_RESOLVE_NO_MAGICLINKS = 0x02
_RESOLVE_IN_ROOT = 0x10

_MNT_DETACH = 2

_libc = ctypes.CDLL(None, use_errno=True)


class _OpenHow(ctypes.Structure):
    _fields_ = (("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64))


class _MountAttr(ctypes.Structure):
    _fields_ = (
        ("attr_set", ctypes.c_uint64),
        ("attr_clr", ctypes.c_uint64),
        ("propagation", ctypes.c_uint64),
        ("userns_fd", ctypes.c_uint64),
    )


@contextlib.contextmanager
def closing_fd(descriptor: int) -> Iterator[int]:
    """Close a file descriptor at the end of the block."""
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def call(number: int, what: str, *arguments: object) -> int:
    """Make the system call with this number. Raises OSError with `what` as the file name."""
    result = int(_libc.syscall(ctypes.c_long(number), *arguments))
    _check(result, what)
    return result


_TRIES, _PAUSE = 1000, 0.001
"""How often a file is opened that the kernel may refuse for a moment, and the seconds between two tries."""


def open_in_root(root: int, path: str, flags: int) -> int:
    """Open `path` with the open folder `root` as the root folder, also for absolute links (openat2(2)).

    The kernel refuses to follow ``..`` at the moment when something is renamed anywhere on the machine. On a busy one,
    such a moment can outlast many immediate tries.
    """
    how = _OpenHow(flags | os.O_CLOEXEC, 0, _RESOLVE_IN_ROOT | _RESOLVE_NO_MAGICLINKS)
    size = ctypes.c_size_t(ctypes.sizeof(how))
    arguments = ctypes.c_int(root), path.encode(), ctypes.byref(how), size
    for _ in range(_TRIES):
        with contextlib.suppress(BlockingIOError):
            return call(_OPENAT2, path, *arguments)
        time.sleep(_PAUSE)
    return call(_OPENAT2, path, *arguments)


def clone_mount(folder: Path) -> contextlib.AbstractContextManager[int]:
    """Open an unattached copy of the mount at `folder` for a block (open_tree(2))."""
    flags = ctypes.c_uint(_OPEN_TREE_CLONE | _OPEN_TREE_CLOEXEC)
    return closing_fd(call(_OPEN_TREE, str(folder), ctypes.c_int(_AT_FDCWD), os.fsencode(folder), flags))


@contextlib.contextmanager
def clone_tree(folder: Path, *, writable: bool) -> Iterator[int]:
    """Open an unattached, private copy of the mounts at and below `folder`; with `writable`, the top one becomes so."""
    flags = ctypes.c_uint(_OPEN_TREE_CLONE | _OPEN_TREE_CLOEXEC | _AT_RECURSIVE)
    with closing_fd(call(_OPEN_TREE, str(folder), ctypes.c_int(_AT_FDCWD), os.fsencode(folder), flags)) as mount:
        _set_attributes(mount, str(folder), _MountAttr(0, 0, _MS_PRIVATE, 0), _AT_RECURSIVE)
        if writable:
            _set_attributes(mount, str(folder), _MountAttr(0, MOUNT_ATTR_RDONLY, 0, 0))
        yield mount


def open_file_system(
    kind: str, attributes: int = 0, options: Mapping[str, str | None] | None = None
) -> contextlib.AbstractContextManager[int]:
    """Open an unattached file system that needs no source, such as a tmpfs, for a block (fsmount(2))."""
    with closing_fd(call(_FSOPEN, kind, kind.encode(), ctypes.c_uint(1))) as context:
        nothing = ctypes.c_void_p(None)
        for name, value in (options or {}).items():
            how, given = (_FSCONFIG_SET_FLAG, nothing) if value is None else (_FSCONFIG_SET_STRING, value.encode())
            call(_FSCONFIG, kind, ctypes.c_int(context), ctypes.c_uint(how), name.encode(), given, ctypes.c_int(0))
        create = ctypes.c_uint(_FSCONFIG_CMD_CREATE)
        call(_FSCONFIG, kind, ctypes.c_int(context), create, nothing, nothing, ctypes.c_int(0))
        return closing_fd(call(_FSMOUNT, kind, ctypes.c_int(context), ctypes.c_uint(1), ctypes.c_uint(attributes)))


def map_owners(mount: int, user_namespace: int) -> None:
    """Map the owners of files in an unattached mount by a user namespace (mount_setattr(2))."""
    _set_attributes(mount, "its owners", _MountAttr(_MOUNT_ATTR_IDMAP, 0, 0, user_namespace))


def _set_attributes(mount: int, what: str, attributes: _MountAttr, more_flags: int = 0) -> None:
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    flags = ctypes.c_uint(_AT_EMPTY_PATH | more_flags)
    call(_MOUNT_SETATTR, what, ctypes.c_int(mount), b"", flags, ctypes.byref(attributes), size)


def attach_mount(mount: int, folder: Path) -> None:
    """Attach a mount from `clone_mount` at `folder` (move_mount(2))."""
    flags = ctypes.c_uint(_MOVE_MOUNT_F_EMPTY_PATH)
    there = ctypes.c_int(_AT_FDCWD)
    call(_MOVE_MOUNT, str(folder), ctypes.c_int(mount), b"", there, os.fsencode(folder), flags)


def detach_mount(folder: Path) -> None:
    """Detach the mount at `folder`, also if it is in use (umount2(2))."""
    _check(_libc.umount2(os.fsencode(folder), _MNT_DETACH), str(folder))


def enter_mounts(namespace: Path) -> None:
    """Move the calling thread, and no other, to a mount namespace for good (setns(2))."""
    os.unshare(os.CLONE_FS)
    _enter(namespace, os.CLONE_NEWNS)


def enter_network(namespace: Path) -> None:
    """Move the calling thread, and no other, to a network namespace for good (setns(2))."""
    _enter(namespace, os.CLONE_NEWNET)


def enter_ipc(namespace: Path) -> None:
    """Move the calling thread, and no other, to an IPC namespace for good (setns(2))."""
    _enter(namespace, os.CLONE_NEWIPC)


def act_as(user: int) -> None:
    """Let the calling thread, and no other, use files as the user and group with this id for good (setfsuid(2))."""
    _libc.setfsgid(user)
    _libc.setfsuid(user)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when a process exits. Raises ProcessLookupError."""
    return call(_PIDFD_OPEN, f"process {pid}", ctypes.c_int(pid), ctypes.c_uint(0))


def pidfd_send_signal(process: int, number: int) -> None:
    """Signal the process behind a descriptor of `pidfd_open`. Raises ProcessLookupError."""
    call(_PIDFD_SEND_SIGNAL, f"signal {number}", ctypes.c_int(process), ctypes.c_int(number), None, ctypes.c_uint(0))


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file that is only in memory. Raises OSError."""
    descriptor = int(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))
    _check(descriptor, name)
    return descriptor


def descriptor_of(pid: int, number: int) -> int:
    """Return a copy of another process's file descriptor, with the same access mode (pidfd_getfd(2))."""
    with closing_fd(pidfd_open(pid)) as process:
        return call(_PIDFD_GETFD, f"descriptor {number}", ctypes.c_int(process), ctypes.c_int(number), ctypes.c_uint(0))


def _enter(namespace: Path, kind: int) -> None:
    with closing_fd(os.open(namespace, os.O_RDONLY | os.O_CLOEXEC)) as opened:
        os.setns(opened, kind)


def _check(result: int, what: str) -> None:
    if result < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error), what)
