"""One limit, for all clouds of this machine, on how many hosts boot at once.

A boot keeps a processor busy. More boots at once finish no sooner, and starve the agents that already run until their
heartbeats fail.

A slot is a lock on one byte of a folder that all clouds share, so it needs no file, and the kernel frees it however a
cloud ends. A folder takes only read locks (fcntl(2)): a slot belongs to the host that finds no other lock on its byte.
"""

import fcntl
import logging
import os
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import WaitTimeout
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

log = logging.getLogger(__name__)

PATIENCE = 60.0
"""Seconds after which a host boots without a slot: a suspended cloud never frees its own."""
_PER_PROCESSOR = 3
"""A boot also waits, for the network and the metadata. With two, the last of nine hosts on two cores boots alone."""
_LONGEST_BOOT = 20.0
"""Seconds; an image may keep a processor busy for good."""
_IDLE = 0.05  # CPU-seconds in a second
_SHORT_LOOK = 0.2  # seconds
_LITTLE = 0.04  # CPU-seconds in a short look
_FLOCK = "hhqqi4x"


def machine_idle_seconds(stat: Path = Path("/proc/stat")) -> float:
    """Return the seconds for which the processors of this process have been idle (proc_stat(5))."""
    own = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = [line.split() for line in stat.read_text().splitlines() if line.startswith("cpu")]
    return sum(int(row[4]) for row in rows if row[0] in own) / os.sysconf("SC_CLK_TCK")


class Slot:
    """The right to boot one host."""

    def __init__(self, descriptor: int | None = None) -> None:
        self._descriptor = descriptor
        self._lock = threading.Lock()

    def release(self) -> None:
        """Let the next host boot; further calls do nothing."""
        with self._lock:
            if self._descriptor is not None:
                os.close(self._descriptor)
                self._descriptor = None

    def release_once_booted(
        self,
        finished: Callable[[], bool],
        cpu_seconds: Callable[[], float],
        idle_seconds: Callable[[], float] = machine_idle_seconds,
    ) -> None:
        """Release it when the host has `finished` or waits, as for an election or for hosts without a slot.

        A host that uses little CPU time may be starved. So a short look counts only while a processor is idle.
        """
        used, second = cpu_seconds(), Deadline.after(1)
        used_lately, idle, look = used, idle_seconds(), Deadline.after(_SHORT_LOOK)

        def probe() -> Ok[None] | Pending:
            nonlocal used, second, used_lately, idle, look
            if look.passed:
                now_used, now_idle = cpu_seconds(), idle_seconds()
                if now_used - used_lately < _LITTLE < now_idle - idle:
                    return Ok(None)
                used_lately, idle, look = now_used, now_idle, Deadline.after(_SHORT_LOOK)
            if second.passed:
                before, used, second = used, cpu_seconds(), Deadline.after(1)
                if used - before < _IDLE:
                    return Ok(None)
            return Ok(None) if finished() else Pending("it is busy")

        with suppress(WaitTimeout):
            wait_until("the boot", probe, deadline=Deadline.after(_LONGEST_BOOT), interval=0.1)
        self.release()


class BootBudget:
    """A cloud's access to the slots of `folder`, which may be hidden by a mount afterwards."""

    def __init__(self, folder: Path, slots: int | None = None) -> None:
        self._folder = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        self._slots = slots or _PER_PROCESSOR * len(os.sched_getaffinity(0))
        self._queue = threading.Lock()
        self._stuck = False
        """Whether the last host waited in vain; those behind it then do not wait."""

    def take(self, host: str, wanted: Callable[[], bool]) -> Slot:
        """Wait for a slot, behind the hosts of this cloud that came before, but only while the boot is `wanted`."""

        def probe() -> Ok[Slot] | Pending:
            slot = self._free_slot() if wanted() else Slot()
            return Ok(slot) if slot else Pending(f"{self._slots} other hosts are booting")

        with self._queue:
            deadline = Deadline.after(0 if self._stuck else PATIENCE)
            try:
                slot = wait_until(
                    "a turn to boot",
                    probe,
                    deadline=deadline,
                    where=host,
                    interval=0.05,
                    on_pending=lambda seen: log.info("%s waits: %s", host, seen),
                )
            except WaitTimeout as error:
                log.warning("%s; it boots anyway", error)
                self._stuck = True
                return Slot()
            self._stuck = False
            return slot

    def _free_slot(self) -> Slot | None:
        descriptor = os.open(".", os.O_RDONLY, dir_fd=self._folder)
        for byte in range(self._slots):
            # The second look finds a cloud that took the byte at the same moment; then both try again.
            if _is_free(descriptor, byte):
                _control(descriptor, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, byte)
                if _is_free(descriptor, byte):
                    return Slot(descriptor)
                break
        os.close(descriptor)
        return None


def _is_free(descriptor: int, byte: int) -> bool:
    return _control(descriptor, fcntl.F_OFD_GETLK, fcntl.F_WRLCK, byte) == fcntl.F_UNLCK


def _control(descriptor: int, command: int, kind: int, byte: int) -> int:
    result = fcntl.fcntl(descriptor, command, struct.pack(_FLOCK, kind, os.SEEK_SET, byte, 1, 0))
    return int(struct.unpack(_FLOCK, result)[0])
