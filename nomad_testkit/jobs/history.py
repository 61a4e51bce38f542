"""What this process has seen of one job, and Nomad may have forgotten."""

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

Json = Mapping[str, Any]


class JobHistory:
    """The versions and the allocations of a job."""

    def __init__(self) -> None:
        self.is_failure_news = False
        """Whether the test has submitted another version, and has not been told since that it fails."""
        self.former_services: set[str] = set()
        """The names of the services of earlier versions, in lower case."""
        self.allocation_ids: set[str] = set()
        """All that it is known to have had; Nomad forgets them at a purge."""
        self.listed: Sequence[Json] | None = None
        """Its allocations at the last look; None if that was before its last verb."""
        self._first_seen: dict[tuple[str, str], float] = {}

    def note_version(self, former_services: Iterable[str]) -> None:
        """Note that the test has submitted another version."""
        self.is_failure_news = True
        self.former_services.update(map(str.lower, former_services))

    def see(self, allocations: Sequence[Json]) -> None:
        """Note a list of its allocations that Nomad has just returned."""
        self.listed = allocations
        for allocation in allocations:
            self.allocation_ids.add(allocation["ID"])
            self._first_seen.setdefault((allocation["ID"], allocation["ClientStatus"]), time.monotonic())

    def seen_since(self, allocation: Json) -> float:
        """Return when an allocation was first seen with its present status, on this machine's monotonic clock."""
        return self._first_seen.get((allocation["ID"], allocation["ClientStatus"]), time.monotonic())
