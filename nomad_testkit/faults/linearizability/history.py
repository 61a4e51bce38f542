"""The history that is checked: what the clients of a key/value store did, and when."""

import itertools
import json
import time
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

from nomad_testkit.files.private import write_private

Kind = Literal["get", "put", "cas", "delete"]
Ending = Literal["ok", "failed", "unknown"]
"""The outcome of an operation: answered; certainly without effect; or with a possible effect, now or later."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation of one client on one key; times are nanoseconds since the history began."""

    id: int
    client: int
    process: int
    """One per client, and a new one after each unknown outcome, since that operation may still be going on."""
    server: str
    """The instance id of the server that was asked."""
    kind: Kind
    key: str
    call: int
    returned: int | None
    """None where no answer came."""
    outcome: Ending
    value: str | None = None
    """The value to write, or the one that a get found; None for a missing key."""
    index: int = 0
    """The ModifyIndex that a get found or a cas required; 0 for a missing key."""
    expected: str | None = None
    """The value at the index that a cas required."""
    done: bool = False
    """Whether a cas wrote its value, by its answer."""
    error: str = ""

    @property
    def words(self) -> str:
        """What was asked and answered."""
        said = {
            "get": "get",
            "put": f"put {self.value}",
            "cas": f"put {self.value} if index is {self.index} ({self.expected or 'absent'})",
            "delete": "delete",
        }.get(self.kind, self.kind)
        if self.outcome == "failed":
            said += f": failed: {self.error}"
        elif self.outcome == "unknown":
            said += f": no answer ({self.error}), so it may take effect at any time"
        elif self.kind == "get":
            said += f": {self.value} (index {self.index})" if self.value is not None else ": absent"
        elif self.kind == "cas":
            said += f": {'done' if self.done else 'refused'}"
        return said

    def __str__(self) -> str:
        until = "" if self.returned is None else f" to {self.returned / 1e9:.3f} s"
        return f"client {self.client} at {self.server}, {self.call / 1e9:.3f} s{until}: {self.words}"


class OperationHistory:
    """The ended operations of several threads, with a clock that starts with the history.

    >>> history = OperationHistory()
    >>> history.add(Operation(history.new_id(), 0, 0, "i-0a1b", "put", "k", 1_000_000, 2_000_000, "ok", "v"))
    >>> print(history.operations[0])
    client 0 at i-0a1b, 0.001 s to 0.002 s: put v
    """

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self._began = time.monotonic_ns()
        self._ids, self._processes = itertools.count(1), itertools.count(1)

    def now(self) -> int:
        """Return the nanoseconds since the start, on this machine's monotonic clock."""
        return time.monotonic_ns() - self._began

    def new_id(self) -> int:
        """Return a new operation's id."""
        return next(self._ids)

    def new_process(self) -> int:
        """Return a new process's number."""
        return next(self._processes)

    def add(self, operation: Operation) -> None:
        """Record an operation that has ended."""
        self.operations.append(operation)

    def write(self, path: Path) -> None:
        """Write the operations as JSON lines, in the order of their calls."""
        by_call = sorted(self.operations, key=lambda operation: operation.call)
        write_json_lines(path, ({**asdict(operation), "words": operation.words} for operation in by_call))


def write_json_lines(path: Path, facts: Iterable[object]) -> None:
    """Write JSON lines that only the file's owner can read."""
    write_private(path, "".join(json.dumps(fact) + "\n" for fact in facts))
