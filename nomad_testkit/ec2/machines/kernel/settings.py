"""The settings in /proc/sys and /sys as a host sees them: the machine's values, until the host writes its own."""

import contextlib
import errno
import os
import stat
from collections.abc import Callable, Mapping
from pathlib import Path

from nomad_testkit.ec2.machines.isolation import IDS
from nomad_testkit.ec2.machines.kernel.fuse import FOLDER, READ_ONLY, WRITABLE, Entry, failure
from nomad_testkit.ec2.machines.kernel.known_sysctls import KNOWN_SYSCTLS
from nomad_testkit.ec2.machines.kernel.values import accepted

PROC_SYS = Path("/proc/sys")
REAL_SYSCTLS = ".real"
"""The unlisted folder in which a host has the real /proc/sys; sysctl follows no link that leads out of /proc/sys."""
HUGE_PAGES = {
    "hugepages/hugepages-2048kB/nr_hugepages": "0",
    "hugepages/hugepages-2048kB/nr_overcommit_hugepages": "0",
    "transparent_hugepage/defrag": "always defer defer+madvise [madvise] never",
    "transparent_hugepage/enabled": "always [madvise] never",
    "transparent_hugepage/khugepaged/defrag": "1",
}
"""What /sys/kernel/mm has on EC2, whatever this machine's kernel has."""
_REAL = ("fs/binfmt_misc", "kernel/random/boot_id", "kernel/hostname", "kernel/ns_last_pid")
_BY_INTERFACE = ("net/ipv4/conf", "net/ipv6/conf")
_CONGESTION = "net/ipv4/tcp_congestion_control"
_PING = "net/ipv4/ping_group_range"


class Settings:
    """A folder of this machine, which is only ever read, and the `known` settings that it may lack.

    `changed` gets the path of each setting that the host writes, its new value, and the id of the process.
    Reads avoid pathlib, which would double their cost: systemd reads two settings for each unit.
    """

    names_stay = True

    def __init__(self, source: Path, known: Mapping[str, str], changed: Callable[[str, str, int], None]) -> None:
        self._source, self._known, self._changed = source, known, changed
        self._written: dict[str, str] = {}

    def entry(self, path: str) -> Entry:
        if path in self._known:
            return WRITABLE
        mode = self._mode(path)
        if stat.S_ISREG(mode):
            return WRITABLE if mode & stat.S_IWUSR else READ_ONLY
        if stat.S_ISDIR(mode) or self._known_in(path):
            return FOLDER
        raise failure(errno.ENOENT)

    def names(self, path: str) -> set[str]:
        names = self._known_in(path)
        with contextlib.suppress(FileNotFoundError):
            names.update(one.name for one in (self._source / path).iterdir() if not one.is_symlink())
        return names

    def read(self, path: str) -> str:
        if path in self._written:
            return f"{self._written[path]}\n"
        if self._mode(path) & stat.S_IROTH:  # any other may be a secret of the machine
            with open(f"{self._source}/{path}", "rb", buffering=0) as file:  # noqa: PTH123
                return file.read().decode(errors="replace")
        return f"{self._known.get(path, '')}\n"

    def write(self, path: str, text: str, pid: int) -> None:
        self._written[path] = accepted(path, self.read(path).strip(), text)
        self._changed(path, self._written[path], pid)

    def _mode(self, path: str) -> int:
        try:
            return os.lstat(f"{self._source}/{path}").st_mode
        except FileNotFoundError:
            return 0

    def _known_in(self, path: str) -> set[str]:
        start = f"{path}/".lstrip("/")
        return {name.removeprefix(start).partition("/")[0] for name in self._known if name.startswith(start)}


class Sysctls(Settings):
    """/proc/sys, for a thread in the host's network and IPC namespaces; `base` is the host's first user id, or 0.

    A sysctl that belongs to a namespace of the host, or that nobody can write, is a link to the real one. So the
    kernel checks the caller, and picks the caller's namespace.
    """

    def __init__(self, base: int, changed: Callable[[str, str, int], None], source: Path = PROC_SYS) -> None:
        super().__init__(source, KNOWN_SYSCTLS, changed)
        self._base = base

    def entry(self, path: str) -> Entry:
        if path == REAL_SYSCTLS:
            return FOLDER
        if self._is_real(path):
            return Entry(stat.S_IFLNK | 0o777, f"{'../' * path.count('/')}{REAL_SYSCTLS}/{path}")
        return super().entry(path)

    def write(self, path: str, text: str, pid: int) -> None:
        if path != _PING:
            super().write(path, text, pid)
            return
        # The usual range, all groups, has ids that a user namespace lacks; so the host gets its part of the range.
        self._written[path] = accepted(path, self.read(path).strip(), text)
        low, high = map(int, self._written[path].split())
        (self._source / path).write_text(f"{self._base + min(low, IDS)} {self._base + min(high, IDS - 1)}")

    def _is_real(self, path: str) -> bool:
        mode = self._mode(path)
        # Other namespaces than the first may choose only among the algorithms that the machine allows.
        if not mode or path == _CONGESTION or (path == _PING and self._base):
            return False
        if path in (*_REAL, *_BY_INTERFACE):
            return True
        if stat.S_ISDIR(mode):
            return bool(self._base) and path == "user"
        if not mode & stat.S_IWUSR:
            return path not in self._known
        return path.startswith("net/") or (bool(self._base) and os.lstat(self._source / path).st_uid == self._base)
