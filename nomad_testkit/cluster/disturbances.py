"""Which hosts a fault or an operation has touched, and whose agents have not responded since."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping
from typing import TypeVar

from nomad_testkit.cluster.host import Host

T = TypeVar("T")


def changes_hosts(operation: T) -> T:
    """Mark a function or class, so that a test whose code refers to it has the cluster to itself from its start."""
    operation._changes_hosts = True  # type: ignore[attr-defined]
    return operation


class Disturbances:
    """What this process has done to one cluster. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._faults: set[int] = set()
        self._latest = -1
        self._touched: dict[str, int] = {}
        self.reported: set[str] = set()
        """The ids of hosts whose failure has been reported; it must not count against the next server too."""
        self.had_agent_token: dict[str, bool] = {}
        """By the id of its host, whether a Consul agent had an accepted token before the first action."""
        self.before_change: Callable[[], None] = lambda: None
        """Waits until no other test uses the cluster; the plugin sets it for pytest-xdist's workers."""

    def touch(self, hosts: Iterable[Host]) -> None:
        """Record that what the servers know of some hosts may be out of date."""
        with self._lock:
            self._touched |= dict.fromkeys((host.instance_id for host in hosts), self._next())

    def fault(self) -> Callable[[], None]:
        """Record a fault that lasts until the returned function is called."""
        with self._lock:
            self._faults.add(number := self._next())
        return lambda: self._faults.discard(number)

    def _next(self) -> int:
        self._latest += 1
        return self._latest

    def from_now_on(self) -> Callable[[], bool]:
        """Return a function that tells whether a fault or an operation has touched the cluster since this call."""
        with self._lock:
            before, has_fault = self._latest, bool(self._faults)
        return lambda: has_fault or self._latest != before

    def pending(self) -> Mapping[str, int]:
        """Return the ids of the touched hosts, for `settle`; none during a fault, when agents may well be silent."""
        with self._lock:
            return {} if self._faults else dict(self._touched)

    def settle(self, pending: Mapping[str, int]) -> None:
        """Forget hosts of `pending`, unless they were touched again since."""
        with self._lock:
            self._touched = {host: last for host, last in self._touched.items() if pending.get(host) != last}

    def forget(self, hosts: Iterable[Host]) -> None:
        """Forget hosts that the caller judges itself."""
        with self._lock:
            for host in hosts:
                self._touched.pop(host.instance_id, None)
