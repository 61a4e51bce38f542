"""Clients that read and write a few keys at the same time, and record the outcomes."""

import random
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Literal

from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.session import never_sent
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError
from nomad_testkit.faults.linearizability.history import Ending, Kind, Operation, OperationHistory

Reads = Literal["consistent", "default", "stale"]
"""Consul's consistency modes of reads (https://developer.hashicorp.com/consul/api-docs/features/consistency)."""

EACH = 3
"""Clients per server."""
KEYS = 3
"""Keys in use at a time; few, so that clients conflict."""
KEY_SECONDS = 5.0
"""Seconds for which keys are used: checking a key's history takes the longer the more operations it has."""
PAUSE = 0.01
"""Seconds between two operations of a client."""
PAUSE_WITHOUT = 0.2
"""Seconds after an operation without an answer."""
ANSWER_SECONDS = 3.0
"""Seconds until an operation without an answer has an unknown outcome."""
_NOT_PASSED_ON = ("No cluster leader", "Raft leader not found in server lookup mapping", "rpc error getting client")
"""Consul's errors for requests that never reached a leader (agent/consul/rpc.go and agent/pool/pool.go of 1.14)."""
_WRITERS_DO: tuple[Kind, ...] = ("get",) * 8 + ("put",) * 6 + ("cas",) * 5 + ("delete",)


class _Client:
    """One client, which makes one request after the other."""

    def __init__(self, number: int, server: Host, history: OperationHistory, reads: Reads) -> None:
        self.number, self.server, self.history, self.reads = number, server, history, reads
        self._process = history.new_process()
        self._known: dict[str, tuple[str | None, int]] = {}  # what it found last, by key: value and index

    def run(self, prefix: str, does: Sequence[Kind], dice: random.Random, stop: threading.Event) -> None:
        """Make random requests until `stop` is set."""
        with closing(self.server.connect_consul(timeout=ANSWER_SECONDS)) as store:
            while not stop.is_set():
                kind = dice.choice(does)
                key = f"{prefix}/{int(self.history.now() / 1e9 / KEY_SECONDS)}-{dice.randrange(KEYS)}"
                ended = self.do(store, "get" if kind == "cas" and key not in self._known else kind, key)
                stop.wait(PAUSE if ended == "ok" else PAUSE_WITHOUT)

    def do(self, store: ConsulClient, kind: Kind, key: str) -> Ending:
        """Make one request, and record it."""
        number = self.history.new_id()
        value = f"v{number}" if kind in ("put", "cas") else None
        expected, index = self._known.pop(key) if kind == "cas" else (None, 0)
        done, error, returned = False, "", None
        outcome: Ending = "ok"
        call = self.history.now()
        try:
            if kind == "get":
                pair = store.read_key(key, self.reads)
                value, index = (pair[0].decode(), pair[1]) if pair else (None, 0)
            elif kind == "delete":
                store.delete_key(key)
            else:
                done = store.put_key(key, value or "", cas=index if kind == "cas" else None)
            returned = self.history.now()
        except AgentApiError as refused:
            outcome = "failed" if without_effect(refused) else "unknown"
            error = refused.message.strip()
        if kind == "get" and outcome == "ok":
            self._known[key] = (value, index)
        who = (self.number, self._process, self.server.instance_id)
        self.history.add(
            Operation(number, *who, kind, key, call, returned, outcome, value, index, expected, done, error)
        )
        if outcome == "unknown":
            self._process = self.history.new_process()
        return outcome


def without_effect(error: AgentApiError) -> bool:
    """Return whether a write certainly had no effect, because it never reached a leader.

    After any other error it may have one: a leader may have logged the write before it lost its leadership.
    """
    refused = error.status is not None and 400 <= error.status < 500
    return never_sent(error) or refused or any(words in error.message for words in _NOT_PASSED_ON)


@contextmanager
def run_clients(
    servers: Sequence[Host], history: OperationHistory, *, prefix: str, seed: int, reads: Reads
) -> Iterator[None]:
    """Let EACH clients work on every server during a `with` block, and raise their unexpected errors at its end.

    The last client of each server only reads, so that no blocked write keeps it waiting.
    """
    stop = threading.Event()
    running: list[Future[None]] = []
    with ThreadPoolExecutor(len(servers) * EACH, thread_name_prefix="nomad-testkit-kv") as pool:
        try:
            for number, server in enumerate(server for server in servers for _ in range(EACH)):
                only_reads = number % EACH == EACH - 1
                dice = random.Random(f"{seed}, client {number}")  # noqa: S311
                client = _Client(number, server, history, reads)
                running.append(pool.submit(client.run, prefix, ("get",) if only_reads else _WRITERS_DO, dice, stop))
            yield
        finally:
            stop.set()
    for future in running:
        future.result()


def read_everything(servers: Sequence[Host], history: OperationHistory) -> bool:
    """Read every key once more with consistency, and return whether all reads were answered.

    This reveals a lost write that no client has read since.
    """
    keys = sorted({operation.key for operation in history.operations})
    first = max((operation.client for operation in history.operations), default=0) + 1
    endings: set[Ending] = set()
    for number, server in enumerate(servers):
        client = _Client(first + number, server, history, "consistent")
        with closing(server.connect_consul(timeout=ANSWER_SECONDS)) as store:
            endings |= {client.do(store, "get", key) for key in keys[number :: len(servers)]}
    return endings <= {"ok"}
