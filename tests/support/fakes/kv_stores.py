"""Key/value stores in memory with several servers: a linearizable one, and some that are wrong in one way each."""

import random
import threading
import time
from unittest.mock import Mock

from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError
from nomad_testkit.faults.linearizability.kv_clients import Reads

Entry = tuple[bytes, int]


class MemoryStore:
    """A linearizable store, which answers a moment after each operation."""

    def __init__(self) -> None:
        self.entries: dict[str, Entry] = {}
        self.index = 0
        self.asked: list[tuple[str, str]] = []
        """The server and the kind of each request; for a read its consistency."""
        self.lock = threading.Lock()
        self.dice = random.Random(1)

    def server(self, name: str) -> Host:
        return Mock(instance_id=name, connect_consul=lambda timeout: MemoryServer(self, name))

    # The wrong stores override these.

    def read(self, key: str, name: str) -> Entry | None:
        return self.entries.get(key)

    def write(self, key: str, value: bytes | None) -> None:
        self.index += 1
        if value is None:
            self.entries.pop(key, None)
        else:
            self.entries[key] = value, self.index


class MemoryServer:
    """One server of a store in memory, for one client."""

    def __init__(self, store: MemoryStore, name: str) -> None:
        self.store, self.name = store, name

    def close(self) -> None:
        pass

    def read_key(self, key: str, consistency: Reads) -> Entry | None:
        with self.store.lock:
            self.store.asked.append((self.name, consistency))
            found = self.store.read(key, self.name)
        time.sleep(self.store.dice.random() / 1000)
        return found

    def put_key(self, key: str, value: bytes | str, *, cas: int | None = None) -> bool:
        time.sleep(self.store.dice.random() / 1000)
        with self.store.lock:
            self.store.asked.append((self.name, "put" if cas is None else "cas"))
            if cas is not None and cas != self.store.entries.get(key, (b"", 0))[1]:
                return False
            self.store.write(key, value if isinstance(value, bytes) else value.encode())
        time.sleep(self.store.dice.random() / 1000)
        return True

    def delete_key(self, key: str, *, recurse: bool = False) -> None:
        with self.store.lock:
            self.store.asked.append((self.name, "delete"))
            for one in [one for one in self.store.entries if one == key or (recurse and one.startswith(key))]:
                self.store.write(one, None)


class Losing(MemoryStore):
    """Loses a third of the writes that it acknowledges."""

    def write(self, key: str, value: bytes | None) -> None:
        if self.dice.random() > 1 / 3:
            super().write(key, value)


class Interrupted(MemoryStore):
    """Fails some writes, half of them after they took effect."""

    def write(self, key: str, value: bytes | None) -> None:
        dice = self.dice.random()
        if dice > 0.05:
            super().write(key, value)
        if dice < 0.1:
            raise AgentApiError("consul", "memory", 500, "rpc error making call: leadership lost while committing log")
