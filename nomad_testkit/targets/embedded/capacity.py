"""How many more hosts fit on this machine, by memory, inotify instances and disk space."""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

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


def limits() -> list[Capacity]:
    """Return how many more hosts fit by each limit that can be read on this machine."""
    return [limit for limit in (memory(), inotify()) if limit is not None]


def memory() -> Capacity | None:
    """Divide the available memory (proc_meminfo(5)) by that of a host; None if it is unknown."""
    try:
        match = re.search(r"^MemAvailable: +(\d+) kB", MEMORY.read_text(), re.MULTILINE)
    except OSError:
        return None
    if match is None:
        return None
    available = int(match[1]) * 1024
    return Capacity(
        available // HOST_BYTES,
        f"memory left ({available / 2**20:.0f} MiB, of which a host takes {HOST_BYTES / 2**20:.0f})",
        "free memory, or deploy fewer hosts",
    )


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
