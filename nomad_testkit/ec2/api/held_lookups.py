"""Let the lookups of a command wait until the process that runs it has provided their images.

A night repeats Packer or the plan instead. Nobody may repeat the command of `cloud run`.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from nomad_testkit.downloads.source_images.lookup import Lookup

_LAPSE_SECONDS = 30.0
"""A process that has not called `take` for so long has exited."""


@dataclass
class _Command:
    last_seen: float = 0.0
    new: list[tuple[Lookup, str]] = field(default_factory=list)
    asked: set[Lookup] = field(default_factory=set)
    released: set[Lookup] = field(default_factory=set)

    @property
    def is_attended(self) -> bool:
        return time.monotonic() - self.last_seen < _LAPSE_SECONDS


class HeldLookups:
    """Those of all commands. Its methods need no lock of the cloud, and `hold` must not have it."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._commands: dict[str, _Command] = {}

    def take(self, client: str, seconds: float) -> dict[str, Any]:
        """Return the new lookups of a command, each with the imitation that it matches; wait a while for one."""
        with self._changed:
            command = self._commands.setdefault(client, _Command())
            command.last_seen = time.monotonic()
            self._changed.wait_for(lambda: command.new, seconds)
            new, command.new = command.new, []
        return {"lookups": [(asdict(lookup), imitation) for lookup, imitation in new]}

    def release(self, client: str, lookup: Mapping[str, Any]) -> None:
        """Let the requests with a lookup go on, now and later."""
        with self._changed:
            self._commands.setdefault(client, _Command()).released.add(Lookup.from_fields(lookup))
            self._changed.notify_all()

    def hold(self, client: str, lookup: Lookup, imitation: str) -> None:
        """Wait until a lookup is released, or until nobody attends to its command."""
        with self._changed:
            command = self._commands.get(client) or _Command()
            if lookup not in command.asked:
                command.asked.add(lookup)
                command.new.append((lookup, imitation))
                self._changed.notify_all()
            while command.is_attended and lookup not in command.released:
                self._changed.wait(1.0)
