"""What the cloud's API controls: machines, images and addresses."""

import contextlib
import ipaddress
import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field

from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.machines.registry import Machines
from nomad_testkit.ec2.vpc.network import CloudAddresses

STAND_INS = ipaddress.IPv4Network("172.31.248.0/22")
"""The addresses whose public ones lead to the interfaces of other VPCs than the default one."""
ELASTIC = ipaddress.IPv4Network("172.31.254.0/24")
"""The addresses whose public ones are for elastic addresses, so that no instance gets them."""
_RESERVED_FIRST = 4  # AWS reserves the first four addresses of each subnet, and the last one


class ChangeLock:
    """A reentrant lock that calls `on_change` before each release, except after `reading`."""

    def __init__(self) -> None:
        self.on_change: Callable[[], None] = lambda: None
        self.version = 0
        """Grows with each change; anything read at a version is valid while the version stays the same."""
        self._lock = threading.RLock()
        self._depth = 0

    def __enter__(self) -> None:
        self._lock.acquire()
        self._depth += 1

    def __exit__(self, *_: object) -> None:
        try:
            if self._depth == 1:
                self.version += 1
                self.on_change()
        finally:
            self._depth -= 1
            self._lock.release()

    @contextlib.contextmanager
    def reading(self) -> Iterator[int]:
        """Hold the lock without changing anything; yields the version."""
        with self._lock:
            yield self.version

    @contextlib.contextmanager
    def released(self) -> Iterator[None]:
        """Let others have the lock while a request waits; the caller holds it once."""
        self.__exit__()
        try:
            yield
        finally:
            self.__enter__()


class Alarm:
    """Calls `ring` once, with the lock held, unless it is stopped before. The caller of its methods holds the lock."""

    def __init__(self, lock: contextlib.AbstractContextManager[object], ring: Callable[[], object]) -> None:
        self._lock, self._ring = lock, ring
        self._timer: threading.Timer | None = None

    def set(self, seconds: float) -> None:
        """Ring in so many seconds, and no longer at a time that was set before."""
        self.stop()
        self._timer = threading.Timer(seconds, self._run)
        self._timer.daemon = True
        self._timer.start()

    def stop(self) -> None:
        """Do not ring any more."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    def _run(self) -> None:
        with self._lock:
            if self._timer is threading.current_thread():  # else it was stopped while this thread waited for the lock
                self._ring()


@dataclass
class Hardware:
    """The machines, images and addresses of one cloud."""

    machines: Machines
    addresses: CloudAddresses
    images: Sequence[LocalImage]
    egress: bool = False
    """Whether hosts can have a way to the internet."""
    lock: ChangeLock = field(default_factory=ChangeLock)
    """Must be held to use moto's objects, which are not thread-safe."""
    reserved: set[str] = field(default_factory=lambda: set(map(str, ELASTIC.hosts())))
    """Private addresses that are not for instances."""
    _next: dict[str, int] = field(default_factory=dict)

    def take_address(self, network: ipaddress.IPv4Network, taken: Collection[str]) -> str | None:
        """Choose the next free private address of a subnet; None if the subnet is full.

        A released address is reused as late as possible, so that no client mistakes a new host for an old one.
        """
        first, last = int(network.network_address) + _RESERVED_FIRST, int(network.broadcast_address) - 1
        start = self._next.get(str(network), first)
        for number in (*range(start, last + 1), *range(first, start)):
            address = str(ipaddress.IPv4Address(number))
            if address not in taken and address not in self.reserved:
                self._next[str(network)] = number + 1
                return address
        return None
