"""The processes and TCP connections of a container, as the cloud's /proc shows them."""

import ipaddress
import sys
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

_SYN_SENT = "02"


@dataclass(frozen=True, slots=True)
class HostProcess:
    """One process."""

    pid: int
    parent: int
    command: str
    """Its arguments, joined by spaces."""

    def sockets(self) -> set[str]:
        """Return what its descriptors lead to, such as ``socket:[4711]``."""
        targets = set()
        with suppress(OSError):  # it has exited
            for descriptor in Path(f"/proc/{self.pid}/fd").iterdir():
                with suppress(OSError):
                    targets.add(str(descriptor.readlink()))
        return targets


@dataclass(frozen=True, slots=True)
class TcpConnection:
    """One TCP connection over IPv4."""

    source: str
    source_port: int
    destination: str
    is_opening: bool
    socket: str
    """As in `HostProcess.sockets`."""


def read_processes(pids: Iterable[int]) -> list[HostProcess]:
    """Read those of some processes that still run."""
    processes = []
    for pid in pids:
        with suppress(OSError, ValueError):  # it has exited
            _, parent, *_ = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(") ")[2].split()
            command = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").replace("\0", " ")
            processes.append(HostProcess(pid, int(parent), command))
    return processes


def read_connections(pid: int) -> list[TcpConnection]:
    """Read those in the network namespace of a process. Java opens them from IPv6 sockets."""
    rows: list[list[str]] = []
    for table in ("tcp", "tcp6"):
        with suppress(OSError):  # the process has exited, or the kernel has no IPv6
            rows += [line.split() for line in Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]]
    return [
        TcpConnection(
            _address(row[1]), int(row[1][-4:], 16), _address(row[2]), row[3] == _SYN_SENT, f"socket:[{row[9]}]"
        )
        for row in rows
    ]


def _address(endpoint: str) -> str:
    """Return the last four bytes of an endpoint's address, which are all of an IPv4 address."""
    number = int(endpoint.partition(":")[0][-8:], 16)
    return str(ipaddress.IPv4Address(number.to_bytes(4, sys.byteorder)))
