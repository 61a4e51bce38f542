"""A workload during faults: it finds lost writes, and measures for how long no write was acknowledged.

Each store has one register, to which one thread writes increasing numbers by check-and-set. A write that timed out and
takes effect later can therefore not overwrite a newer one: a value below the last acknowledged number is a lost write.
"""

import secrets
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from nomad_testkit.changes.log import not_acting
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, CheckFailed, Lacking, UsageError
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.faults.changes import delete_data
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.slips import with_block
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, pending_on, wait_until

INTERVAL = 0.05
"""Seconds between two writes to a register."""
VERIFY_WITHIN = 60.0


class StoredNumber(Protocol):
    """A number in a store, read and written through any server; both operations raise AgentApiError."""

    @property
    def name(self) -> str: ...

    def read(self, server: Host) -> tuple[int, int]:
        """Return the number and the index of its last change; both are 0 before the first write."""
        ...

    def write(self, server: Host, number: int, index: int) -> bool:
        """Write a number if the last change still has this index, and return whether it was written."""
        ...


@dataclass(frozen=True)
class ConsulKey:
    """A key of Consul's store, read with ?consistent."""

    key: str
    name: str = "Consul KV"

    def read(self, server: Host) -> tuple[int, int]:
        """Read it (GET /v1/kv/:key?consistent)."""
        pair = server.consul.read_key(self.key, "consistent")
        return (int(pair[0]), pair[1]) if pair else (0, 0)

    def write(self, server: Host, number: int, index: int) -> bool:
        """Write it (PUT /v1/kv/:key?cas)."""
        return server.consul.put_key(self.key, str(number), cas=index)


@dataclass(frozen=True)
class NomadVariable:
    """A variable of Nomad, read from its leader."""

    path: str
    name: str = "Nomad variables"

    def read(self, server: Host) -> tuple[int, int]:
        """Read it (GET /v1/var/:path)."""
        variable = server.nomad.variable(self.path)
        return (int(variable["Items"]["number"]), int(variable["ModifyIndex"])) if variable else (0, 0)

    def write(self, server: Host, number: int, index: int) -> bool:
        """Write it (PUT /v1/var/:path?cas)."""
        return server.nomad.put_variable(self.path, {"number": str(number)}, cas=index)


@dataclass
class Register:
    """One register, and the results of its writes."""

    store: StoredNumber
    servers: Callable[[], Sequence[Host]]
    acknowledged: int = 0
    """The last acknowledged number."""
    writes: int = 0
    """The number of acknowledged writes."""
    refused: int = 0
    """The number of writes with an error or no answer."""
    longest_pause: float = 0.0
    """The longest time in seconds between two acknowledged writes."""
    lost: str = ""
    """Which lost write was found, if any."""
    verified: bool = False
    """Whether every server was read at the end."""
    _number: int = 0
    _index: int | None = None
    _turn: int = 0
    _last: float = field(default_factory=time.monotonic)
    _closed: bool = False
    _deleted: bool = False

    def step(self) -> None:
        """Write the next number through the server that answered last; after an error the next server has its turn."""
        servers = self.servers()
        if not servers:  # all are stopped
            self.refused += 1
            return
        server = servers[self._turn % len(servers)]
        try:
            if self._index is None:
                self._look(*self.store.read(server))
            self._number += 1
            assert self._index is not None
            if not self.store.write(server, self._number, self._index):
                self._index = None  # an earlier write without an answer took effect
                return
            self._acknowledge()
            self._look(*self.store.read(server))
        except AgentApiError:
            self.refused += 1
            self._turn += 1
            self._index = None  # it may or may not have been written

    def _look(self, number: int, index: int) -> None:
        if number < self.acknowledged:
            self.lost = f"{number} was read after {self.acknowledged} had been acknowledged"
        self._number, self._index = max(self._number, number), index

    def _acknowledge(self) -> None:
        now = time.monotonic()
        self.longest_pause, self._last = max(self.longest_pause, now - self._last), now
        self.acknowledged, self.writes = self._number, self.writes + 1

    def close(self) -> None:
        """Count the time since the last acknowledged write, and end."""
        if not self._closed:
            self._closed = True
            self.longest_pause = max(self.longest_pause, time.monotonic() - self._last)

    def read_back(self, deadline: Deadline, *, for_the_last_time: bool = False) -> None:
        """Read the register through every server, unless it is deleted. Raises WaitTimeout if one is silent."""

        @pending_on(AgentApiError)
        def probe() -> Ok[None] | Pending:
            if not (servers := self.servers()):
                return Pending("no server runs")
            for server in servers:
                self._look(*self.store.read(server))
            return Ok(None)

        if not self._deleted:
            wait_until(f"every server to answer for {self.store.name}", probe, deadline=deadline)
            self.verified, self._deleted = True, for_the_last_time

    def verify(self, deadline: Deadline) -> None:
        """Read the register through every server. Raises CheckFailed for a lost write, WaitTimeout if one is silent."""
        self.read_back(deadline)
        if self.lost:
            raise CheckFailed(f"{self.store.name}: an acknowledged write was lost: {self.lost}")
        if not self.writes:
            raise CheckFailed(f"{self.store.name}: no write of {self.refused} was acknowledged, so nothing is proven")

    def __str__(self) -> str:
        return (
            f"{self.store.name}: {self.writes} writes acknowledged, {self.refused} refused, "
            f"at most {self.longest_pause:.1f} s without one"
        )


class Workload:
    """Registers with a writing thread each; see `writing`."""

    def __init__(self, registers: Sequence[Register], run_id: str = "") -> None:
        self.registers, self._run_id = tuple(registers), run_id
        self._began = time.time()
        self._stop = threading.Event()
        self._failed: list[BaseException] = []
        self._threads = [threading.Thread(target=self._write, args=(register,), daemon=True) for register in registers]

    @property
    def consul(self) -> Register:
        """The register in Consul's key/value store. Raises Lacking for a cluster without Consul."""
        if isinstance(self.registers[0].store, NomadVariable):
            raise Lacking("expected a workload on a cluster with Consul, found one with only a Nomad variable")
        return self.registers[0]

    @property
    def nomad(self) -> Register:
        """The register in Nomad's variables. Raises Lacking for a cluster without Nomad."""
        if isinstance(self.registers[-1].store, ConsulKey):
            raise Lacking("expected a workload on a cluster with Nomad, found one with only a Consul key")
        return self.registers[:2][-1]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stop writing, after the last answers."""
        self._stop.set()
        for thread in self._threads:
            thread.join()
        for register in self.registers:
            register.close()

    def verify(self, within: float | Deadline = VERIFY_WITHIN) -> None:
        """Stop writing, and prove that no acknowledged write was lost. Raises CheckFailed and WaitTimeout."""
        self.stop()
        if self._failed:
            raise CheckFailed(f"the workload ended early: {self._failed[0]!r}") from self._failed[0]
        if not self.registers:
            raise CheckFailed("the workload has no register, so nothing is proven")
        deadline = within if isinstance(within, Deadline) else Deadline.after(within)
        for register in self.registers:
            try:
                register.verify(deadline)
            finally:
                self._tell(register)

    def read_back(self) -> None:
        """Read the registers for the last time, so that `verify` works after their deletion too."""
        deadline = Deadline.after(VERIFY_WITHIN)
        for register in self.registers:
            if register.writes:
                register.read_back(deadline, for_the_last_time=True)

    def _tell(self, register: Register) -> None:
        held = bool(register.writes) and not register.lost and register.verified
        seen = f"{register}; {register.lost}" if register.lost else str(register)
        lasted = time.time() - self._began
        emit(CheckEvent(self._run_id, "Workload", "no acknowledged write lost", seen, held, self._began, lasted))

    def await_writes(self, within: float | Deadline = VERIFY_WITHIN) -> None:
        """Wait until each store acknowledges a write that begins from now on. Raises WaitTimeout."""
        deadline = within if isinstance(within, Deadline) else Deadline.after(within)
        before = [register.writes for register in self.registers]

        def probe() -> Ok[None] | Pending | Broken:
            if self._failed:
                return Broken(f"the workload ended early: {self._failed[0]!r}")
            # Two, since the first one may have begun before.
            still = [
                register.store.name
                for register, writes in zip(self.registers, before, strict=True)
                if register.writes < writes + 2
            ]
            return Pending(f"none by {', '.join(still)}") if still else Ok(None)

        wait_until("an acknowledged write", probe, deadline=deadline)

    def __str__(self) -> str:
        return "; ".join(map(str, self.registers))

    @not_acting()  # nothing but this workload reads its registers
    def _write(self, register: Register) -> None:
        try:
            while not self._stop.is_set():
                register.step()
                self._stop.wait(INTERVAL)
        except Exception as error:  # reported by the other threads
            self._failed.append(error)


@with_block
def writing(cluster: Cluster) -> Iterator[Workload]:
    """Write to a register in Consul's KV and one in Nomad's variables during a `with` block.

    A cluster with only one of the agents has one register. On a connected cluster they are deleted at the end.

    >>> with writing(nomad_cluster) as workload:  # doctest: +SKIP
    ...     with nomad_faults.kill("consul", leader):
    ...         workload.await_writes(within=30)
    ...     workload.verify()
    """
    for agent in cluster.agents:
        if not servers_of(cluster, agent):
            raise UsageError(f"expected {agent.title()} servers to write to in {cluster.run_id}, found none that run")
    cluster.require_faults_allowed()
    name = f"nomad-testkit/register-{secrets.token_hex(3)}"
    stores: dict[str, StoredNumber] = {"consul": ConsulKey(name), "nomad": NomadVariable(name)}
    registers = [Register(stores[agent], partial(servers_of, cluster, agent)) for agent in cluster.agents]
    workload = Workload(registers, cluster.run_id)
    with Repairs() as repairs:
        if not cluster.has("dedicated"):  # the others are destroyed with their data
            repairs.plan(f"delete {name}", delete_data, cluster, [], prefix=name, variable=True)
            repairs.add(f"read {name} before it is deleted", workload.read_back)
        workload.start()
        try:
            workload.await_writes()
            yield workload
        finally:
            workload.stop()
