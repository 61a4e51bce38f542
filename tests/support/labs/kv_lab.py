"""The check of linearizability on a store in memory."""

import math
from collections.abc import Iterator
from functools import partial
from typing import Any, cast
from unittest.mock import Mock, patch

import pytest

from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.faults import Fault, Faults
from nomad_testkit.faults.linearizability import Done, FaultStep, check_kv, kv_clients, sequence
from nomad_testkit.slips import collected_blocks
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until
from support.fakes.kv_stores import MemoryServer, MemoryStore
from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import cluster_of

QUICK = {"pause": 0.0, "lasts": 0.0}
CHECK = "nomad_testkit.faults.linearizability.check"


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("PAUSE", "PAUSE_WITHOUT"):
        monkeypatch.setattr(kv_clients, name, 0.001)
    monkeypatch.setattr(kv_clients, "KEY_SECONDS", math.inf)


class StoreHost(RecordingHost):
    """A server of a store in memory; `leader` is the address that it names."""

    def __init__(self, number: int, store: MemoryStore) -> None:
        super().__init__(number, "servers")
        self.store, self.leader = store, "172.31.0.10:8300"

    def connect_consul(self, *, timeout: float) -> ConsulClient:
        server: Any = MemoryServer(self.store, self.instance_id)
        server.leader = lambda: self.leader
        return cast("ConsulClient", server)

    @property
    def consul(self) -> ConsulClient:
        return self.connect_consul(timeout=1)


class Lab:
    """A cluster of three servers of one store, whose faults are only lines in a list."""

    def __init__(self, store: MemoryStore) -> None:
        # The leader, 10, is not the first one, and 9 comes before 10 only as a number.
        self.hosts = [StoreHost(number, store) for number in (11, 9, 10)]
        self.store, self.lines = store, list[str]()
        self.cluster = cluster_of(self.hosts)

    def __getattr__(self, name: str) -> Any:
        def make(*args: Any, **how: Any) -> Fault:
            with collected_blocks():  # only its description is used
                real: Fault = getattr(Faults(self.cluster), name)(*args, **how)
            self.lines.append(real.what)
            return Fault(real.what, lambda repairs: repairs.add("undo", lambda: self.lines.append("undone")))

        return make

    def carry_out(self, todo: Any, deadline: Deadline | None = None) -> list[Done]:
        ticks, faults = iter(range(1000)), cast("Faults", self)
        until = deadline or Deadline.after(60)
        return list(sequence.carry_out(self.cluster, faults, todo, until, lambda: next(ticks)))

    def check(self, **how: Any) -> Any:
        """Check with one fault, after 400 requests; the deadline's clock stands still, so that speed plays no part."""
        given = {"seed": 42, "seconds": 0.2, "sequence": [FaultStep("kill", 0, **QUICK)], **how}
        stopped = Mock(after=partial(Deadline.after, clock=lambda: 1e9))  # at which 1e-9 s round to none
        with patch(f"{CHECK}.Deadline", stopped), patch(f"{CHECK}.carry_out", self._after_requests):
            return check_kv(self.cluster, cast("Faults", self), **given)

    def _after_requests(self, *args: Any) -> Iterator[Done]:
        enough = len(self.store.asked) + 400

        def probe() -> Ok[None] | Pending:
            return Ok(None) if len(self.store.asked) >= enough else Pending("too few")

        wait_until("400 requests", probe, deadline=Deadline.after(120), interval=0.01)
        return sequence.carry_out(*args)
