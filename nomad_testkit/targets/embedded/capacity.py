"""How many more hosts fit on this machine, by memory, inotify instances and disk space."""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.ec2.machines.cgroups import parse_hierarchies, used_memory
from nomad_testkit.ec2.machines.isolation import is_of_a_host
from nomad_testkit.errors import Requirement
from nomad_testkit.files.disk_space import free_bytes
from nomad_testkit.targets.base import Capacity

HOST_BYTES = 80 * 2**20
"""Memory of a host with both agents, as measured by ``bench deploy``, with a margin."""
INOTIFY_A_HOST = 4
"""systemd and its services take three to four instances a host."""
LEAST_FREE = 64 * 2**20
"""Bytes; a run's keys, journal and evidence take some MiB."""
IMAGES_FREE = 2**30
"""Bytes; an image and its sources take a few hundred MiB."""

MEMORY, INOTIFY = Path("/proc/meminfo"), Path("/proc/sys/fs/inotify/max_user_instances")
_PROCESSES = Path("/proc")
_NO_LIMIT = 2**62
"""Version 1 of cgroups has a larger number in place of `max`."""


def limits() -> list[Capacity]:
    """Return how many more hosts fit by each limit that can be read on this machine."""
    return [limit for limit in (memory(), inotify()) if limit is not None]


def memory() -> Capacity | None:
    """Divide the available memory by that of a host; None if it is unknown."""
    if (available := available_memory()) is None:
        return None
    return Capacity(
        available // HOST_BYTES,
        f"memory left ({available / 2**20:.0f} MiB, of which a host takes {HOST_BYTES / 2**20:.0f})",
        "free memory, or deploy fewer hosts",
    )


def available_memory() -> int | None:
    """Return the bytes that this machine (proc_meminfo(5)) and each cgroup of this process have left, if known."""
    left = [room for folder in _own_cgroups() if (room := _room_in(folder)) is not None]
    with suppress(OSError):
        if match := re.search(r"^MemAvailable: +(\d+) kB", MEMORY.read_text(), re.MULTILINE):
            left.append(int(match[1]) * 1024)
    return min(left, default=None)


def _own_cgroups() -> list[Path]:
    """List the cgroups of this process and those above them, in all hierarchies."""
    try:
        own = parse_hierarchies(*((_PROCESSES / "self" / name).read_text() for name in ("mountinfo", "cgroup")))
    except OSError:
        return []
    return [above for folder in own for above in (folder, *folder.parents)]


def _room_in(cgroup: Path) -> int | None:
    """Return the bytes that are left under a cgroup's memory limit, if it has one."""
    for name in ("memory.max", "memory.limit_in_bytes"):
        with suppress(OSError, ValueError):  # the limit may be `max`
            limit = int((cgroup / name).read_text())
            if limit < _NO_LIMIT:
                return max(0, limit - (used_memory(cgroup) or 0))
    return None


def inotify() -> Capacity | None:
    """Divide the inotify instances that this user may still create (inotify(7)) by those of a host."""
    try:
        most = int(INOTIFY.read_text())
    except OSError, ValueError:
        return None
    used = inotify_in_use()
    return Capacity(
        max(0, most - used) // INOTIFY_A_HOST,
        f"inotify instances left (fs.inotify.max_user_instances is {most}, {used} are in use, a host takes "
        f"{INOTIFY_A_HOST})",
        "sysctl fs.inotify.max_user_instances=1024",
    )


def inotify_in_use() -> int:
    """Count the inotify instances of this user's processes, and of hosts.

    The kernel charges all instances in a host's user namespace to its creator (user_namespaces(7)), which is root.
    """
    count = 0
    for process in _PROCESSES.iterdir():
        if process.name.isdigit():
            with suppress(OSError):  # it has ended
                owner = process.stat().st_uid
                if owner == os.geteuid() or is_of_a_host(owner):
                    count += sum(_is_inotify(fd) for fd in (process / "fd").iterdir())
    return count


def _is_inotify(descriptor: Path) -> bool:
    try:
        return str(descriptor.readlink()) == "anon_inode:inotify"
    except OSError:  # it has been closed
        return False


def exhausted(folders: Sequence[tuple[str, Path, int]], found: Sequence[Capacity]) -> list[Requirement]:
    """List the limits that leave no room for a single host, and the folders (name, path, bytes) on full disks."""
    missing = [Requirement(f"room for a single host: {room.limit}", room.remedy) for room in found if room.hosts < 1]
    for name, path, least in folders:
        free = free_bytes(path)
        if free < least:
            missing.append(
                Requirement(
                    f"{least / 2**20:.0f} MiB free for {name} in {path}, found {free / 2**20:.0f} MiB",
                    "free some there, or choose a folder on another disk",
                )
            )
    return missing
