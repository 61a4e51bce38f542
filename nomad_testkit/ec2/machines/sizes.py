"""The memory and processors of an instance type: they limit a host, and are what its programs see.

A host's disk is a tmpfs, which the kernel counts as memory of the host. So the limit of its cgroup includes the disk,
and is lowered while the processes alone take more than the type has.

A type may be larger than this machine. Its hosts then see its size, as on a hypervisor that is overcommitted.

Processors have the type's speed, or the machine's if that is higher: users' jobs may rely on it. Nomad reads the speed
from cpufreq in /sys, else from /proc/cpuinfo. A virtual machine on ARM has it in neither.
"""

import contextlib
import itertools
import math
import os
import re
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from nomad_testkit.ec2.machines.host_mounts import show_files
from nomad_testkit.ec2.machines.spec import Size
from nomad_testkit.errors import MachineError

_INTERVAL = 1.0
"""Seconds between two looks at the memory of the hosts."""


_PROCESSORS = "/sys/devices/system/cpu"
_CPUINFO, _CPUFREQ = Path("/proc/cpuinfo"), Path(_PROCESSORS, "cpu0/cpufreq")
_SPEED = re.compile(r"^cpu MHz\s*: ([\d.]+)\n", re.MULTILINE)


class HostSize:
    """The size of one host: the limits of its cgroups, and files in `folder` that it sees in /proc and /sys.

    Its `disks` are file systems in memory, which do not count.
    """

    def __init__(self, size: Size, processors: list[int], folder: Path, disks: set[Path]) -> None:
        self.processors = ",".join(map(str, processors))
        """Those of this machine that it may use, such as ``0,3``."""
        self.swap: Callable[[], int] = lambda: 0
        """Returns the bytes of its simulated swap."""
        self._count = len(processors)
        self._memory = size.memory_mib << 20
        self._disks = disks
        self._meminfo = folder / "meminfo"
        self._limit: Path | None = None
        self._usage, self._stat = Path(), Path()
        machine = _CPUINFO.read_text()
        base, peak = _cpufreq("base_frequency"), _cpufreq("cpuinfo_max_freq")
        mhz = max(size.mhz, _speed_in(machine))
        shown = f"0-{size.processors - 1}\n".replace("0-0", "0")
        files = {
            "/proc/meminfo": meminfo(self._memory),
            "/proc/cpuinfo": with_speed(cpuinfo(machine, processors, size.processors), max(mhz, peak)),
            f"{_PROCESSORS}/online": shown,
        }
        self._files = {target: folder / Path(target).name for target in files}
        for target, text in files.items():
            self._files[target].write_text(text)
        is_larger = size.processors > len(processors)
        if is_larger or 0 < (base or peak) < size.mhz:
            del self._files[f"{_PROCESSORS}/online"]
            self._files[_PROCESSORS] = folder / "cpu"
            present = processors if is_larger else list(range(size.processors))
            _write_processors(folder / "cpu", shown, present, size.processors, mhz)

    def apply(self, cgroups: Iterable[Path]) -> None:
        """Limit the host, whose cgroups are new. Raises MachineError."""
        for folder in cgroups:
            if (folder / "cgroup.controllers").is_file():
                if (folder / "cpuset.cpus").is_file():
                    (folder / "cpuset.cpus").write_text(self.processors)
            # In version 1 no cpuset has a processor that the one above it lacks, and Nomad gives its own the processors
            # that a host sees, always the first ones. So a host may use all of them, but not for more time.
            elif (folder / "cpu.cfs_quota_us").is_file() and self._count < len(os.sched_getaffinity(0)):
                period = int((folder / "cpu.cfs_period_us").read_text())
                (folder / "cpu.cfs_quota_us").write_text(str(self._count * period))
            for limit, usage in (("memory.max", "memory.current"), ("memory.limit_in_bytes", "memory.usage_in_bytes")):
                if (folder / limit).is_file():
                    self._limit, self._usage, self._stat = folder / limit, folder / usage, folder / "memory.stat"
        if self._limit is None:
            raise MachineError(
                "this machine's cgroups do not limit memory, so a host could take more than its type has; "
                "enable the memory controller, or set nomad_unlimited = true"
            )
        self.refresh()

    def show(self, init: int) -> None:
        """Let the host see its size, once its init runs with this pid."""
        show_files(init, self._files)

    def refresh(self) -> None:
        """Show the host how much memory it has left, and correct its limit. Raises OSError if the host has ended."""
        if self._limit is None:
            return
        stat = dict(line.split() for line in self._stat.read_text().splitlines())
        anonymous, shared, cached = (
            int(stat.get(f"total_{first}", stat.get(second, 0)))  # in versions 1 and 2 of cgroups
            for first, second in (("rss", "anon"), ("shmem", "shmem"), ("cache", "file"))
        )
        disks = [os.statvfs(disk) for disk in tuple(self._disks)]
        on_disk = sum((disk.f_blocks - disk.f_bfree) * disk.f_frsize for disk in disks)
        used = anonymous + max(0, shared - on_disk)
        with self._meminfo.open("r+") as file:  # in place, because the host has mounted this very file
            file.write(meminfo(self._memory, used, cached - shared, self.swap()))
        if used <= self._memory:
            self._limit.write_text(str(self._memory + sum(disk.f_blocks * disk.f_frsize for disk in disks)))
            return
        try:
            self._limit.write_text(str(self._memory + on_disk))
        except OSError:  # version 1 refuses it, and kills a process only when the host wants still more
            with contextlib.suppress(OSError):  # it wants more already: the next look finds another moment
                self._limit.write_text(self._usage.read_text())


class HostSizes:
    """The sizes of all hosts of a cloud."""

    def __init__(self) -> None:
        self._taken = 0
        self._lock = threading.Lock()
        self._hosts: set[HostSize] = set()
        self._watch: threading.Thread | None = None

    def take(self, size: Size, folder: Path, disks: set[Path]) -> HostSize:
        """Choose the processors of a new host, in turn, and write its files.

        They begin at a multiple of their number. Nomad limits tasks to the first processors, since a host sees no
        others. In version 2 of cgroups they get all of the host's own if the first are not among those, but otherwise
        only what is common: one, on a host with the second and third.
        """
        present = sorted(os.sched_getaffinity(0))
        count = min(size.processors, len(present))
        with self._lock:
            start = -(-self._taken // count) * count  # the next multiple
            if start + count > len(present):
                start = 0
            self._taken = start + count
        return HostSize(size, present[start : start + count], folder, disks)

    def apply(self, host: HostSize, cgroups: Iterable[Path]) -> None:
        """Limit a host that boots, until it ends."""
        host.apply(cgroups)
        self._hosts.add(host)
        if self._watch is None:
            self._watch = threading.Thread(target=self._refresh, name="sizes of hosts", daemon=True)
            self._watch.start()

    def _refresh(self) -> None:
        while True:
            time.sleep(_INTERVAL)
            for host in tuple(self._hosts):
                try:
                    host.refresh()
                except OSError:  # it has ended
                    self._hosts.discard(host)


def show_speed(init: int, size: Size, folder: Path) -> None:
    """Let a host without limits, whose init has this pid, see all of the machine's processors with a speed."""
    machine = _CPUINFO.read_text()
    (folder / "cpuinfo").write_text(with_speed(machine, max(size.mhz, _speed_in(machine))))
    show_files(init, {"/proc/cpuinfo": folder / "cpuinfo"})


def with_speed(text: str, mhz: int) -> str:
    """Give each processor in a /proc/cpuinfo this speed."""
    return re.sub(r"(?m)^processor\s*: \d+\n", rf"\g<0>cpu MHz\t\t: {mhz}.000\n", _SPEED.sub("", text))


def _speed_in(text: str) -> int:
    """Return the highest speed in a /proc/cpuinfo, or 0."""
    return max((math.ceil(float(speed)) for speed in _SPEED.findall(text)), default=0)


def _cpufreq(name: str) -> int:
    """Return a speed of the machine's driver in MHz, or 0."""
    try:
        return int((_CPUFREQ / name).read_text()) // 1000
    except OSError, ValueError:
        return 0


def _write_processors(folder: Path, shown: str, present: list[int], count: int, mhz: int) -> None:
    """Write /sys/devices/system/cpu for a type that has more or faster processors than this machine.

    Nomad since 1.7 adds up the speeds of processors, and gives its cpusets those that have one. The kernel refuses
    those that the machine lacks. So only the present ones have a speed: their part of the sum.
    """
    for number in range(count):
        topology = {
            "physical_package_id": "0",
            "core_id": str(number),
            "core_siblings": _mask((1 << count) - 1),
            "thread_siblings": _mask(1 << number),
            "thread_siblings_list": str(number),
        }
        (folder / f"cpu{number}/topology").mkdir(parents=True)
        for name, text in topology.items():
            (folder / f"cpu{number}/topology" / name).write_text(f"{text}\n")
    for number in present:
        speed = folder / f"cpu{number}/cpufreq/base_frequency"
        speed.parent.mkdir(parents=True)
        speed.write_text(f"{mhz * 1000 * count // len(present)}\n")
    for name in ("online", "possible", "present"):
        (folder / name).write_text(shown)


def _mask(bits: int) -> str:
    """Write a set of processors as the kernel does, in groups of 32.

    >>> _mask(1 << 32 | 3)
    '00000001,00000003'
    """
    groups = [f"{bits >> shift & 0xFFFFFFFF:08x}" for shift in range(0, bits.bit_length(), 32)]
    return ",".join(reversed(groups))


def meminfo(total: int, used: int = 0, cached: int = 0, swap: int = 0) -> str:
    """Return proc_meminfo(5) for these bytes, always of the same length.

    >>> print(meminfo(1 << 30, 200 << 20, 100 << 20).splitlines()[1])
    MemFree:              741376 kB
    """
    free = max(0, total - used)
    cached = max(0, min(cached, free))
    amounts = {
        "MemTotal": total,
        "MemFree": free - cached,
        "MemAvailable": free,
        "Buffers": 0,
        "Cached": cached,
        "SwapCached": 0,
        "SwapTotal": swap,
        "SwapFree": swap,
        "Shmem": 0,
        "Slab": 0,
        "SReclaimable": 0,
    }
    return "".join(f"{name + ':':<14} {amount >> 10:>13} kB\n" for name, amount in amounts.items())


def cpuinfo(machine: str, processors: Iterable[int], count: int) -> str:
    """Return `count` processors in the form of /proc/cpuinfo, like these of the machine.

    >>> cpuinfo("processor\\t: 0\\nbugs\\t:\\n\\nprocessor\\t: 1\\nbugs\\t: x\\n\\n", [1], 1)
    'processor\\t: 0\\nbugs\\t: x\\n\\n'
    """
    stanzas = {
        int(found[1]): text for text in machine.split("\n\n") if (found := re.match(r"processor\s*: (\d+)", text))
    }
    like = itertools.cycle([stanzas[number] for number in processors if number in stanzas] or [machine.strip()])
    return "".join(re.sub(r"(?<=^processor\t: )\d+", str(n), next(like)).rstrip("\n") + "\n\n" for n in range(count))
