"""What a test has changed in a job, and since when each allocation has been seen with that change.

Consul does not record when a check last ran, and the hosts' clocks need not agree. So a result is known to be newer
than a change only once the allocation has been seen in its new state for long enough, by this machine's clock.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

Json = Mapping[str, Any]

DELIVERY_SECONDS = 2.0
"""For a change to reach a client, and for its effect to reach the servers."""


class ChangeLog:
    """The changes of one job, and the allocations that have been listed."""

    def __init__(self) -> None:
        self.has_changes = False
        self.version_index = 0
        """The Raft index of the last version that the test has submitted, other than the first."""
        self.is_failure_known = False
        """Whether the test has been told that this version fails; it may then check what runs instead."""
        self.touched: set[str] = set()
        """The ids of the allocations that the test has restarted or signalled."""
        self.former_services: set[str] = set()
        """The names of the services of earlier versions, in lower case."""
        self.allocation_ids: set[str] = set()
        """All that it is known to have had; Nomad forgets them at a purge."""
        self.listed: Sequence[Json] | None = None
        """Its allocations at the last look; None if that was before the last change."""
        self._first_seen: dict[tuple[str, ...], float] = {}

    def note_change(self) -> None:
        """Note that the test has changed which allocations should run."""
        self.has_changes, self.listed = True, None

    def note_version(self, index: int, former_services: Iterable[str]) -> None:
        """Note that the test has submitted another version."""
        self.note_change()
        self.version_index, self.is_failure_known = index, False
        self.former_services.update(map(str.lower, former_services))

    def note_touch(self, allocation_id: str) -> None:
        """Note that the test has restarted or signalled an allocation's tasks."""
        self.touched.add(allocation_id)
        self._first_seen = {state: at for state, at in self._first_seen.items() if state[0] != allocation_id}

    def see(self, allocations: Sequence[Json]) -> None:
        """Note a list of its allocations that Nomad has just returned."""
        self.listed = allocations
        for allocation in allocations:
            self.allocation_ids.add(allocation["ID"])
            self._first_seen.setdefault(self._state_of(allocation), time.monotonic())

    def predates_change(self, allocation: Json) -> bool:
        """Return whether an allocation ran before a change already, so that there are results from then."""
        return bool(allocation["CreateIndex"] < self.version_index or allocation["ID"] in self.touched)

    def seconds_to_settle(self, allocation: Json, asked_at: float, period: float = 0.0) -> float:
        """Return how much too early a query at `asked_at` was, for results that are renewed every `period` seconds."""
        first_seen = self._first_seen.get(self._state_of(allocation), time.monotonic())
        return max(0.0, first_seen + DELIVERY_SECONDS + period - asked_at)

    def _state_of(self, allocation: Json) -> tuple[str, ...]:
        state = [allocation["ID"], str(allocation.get("JobVersion"))]
        if allocation["ID"] in self.touched:
            tasks = allocation.get("TaskStates") or {}
            state += [str(tasks[name].get("StartedAt")) for name in sorted(tasks)]
        return tuple(state)
