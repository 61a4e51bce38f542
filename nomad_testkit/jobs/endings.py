"""Why Nomad has ended an allocation, by its own record."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any, Self


class EndedBy(Enum):
    """What has taken an allocation from its client, although its job still wants it."""

    PREEMPTION = "was preempted"
    DRAIN = "was drained from its client"
    MIGRATION = "was stopped by `nomad alloc stop` or a drain"
    """Nomad describes both alike; only the client's own record shows a drain."""
    LOST_CLIENT = "was lost, since its client is down"
    SILENT_CLIENT = "is on a client that is disconnected"
    TAINTED_CLIENT = "was stopped, since its client is drained or down"


_DESCRIPTIONS = {
    "Preempted by": EndedBy.PREEMPTION,
    "is being migrated": EndedBy.MIGRATION,
    "node is down": EndedBy.LOST_CLIENT,
    "node is tainted": EndedBy.TAINTED_CLIENT,
}
"""By the words of the scheduler's `DesiredDescription`."""
_STATES = {"evict": EndedBy.PREEMPTION, "lost": EndedBy.LOST_CLIENT, "unknown": EndedBy.SILENT_CLIENT}


@dataclass(frozen=True, slots=True)
class Ending:
    """The end of an allocation that neither its tasks nor a change of its job have caused."""

    by: EndedBy
    preemptor_id: str = ""
    """The id of the allocation that has taken its place."""
    preemptor: str = ""
    """That allocation's job, if it is known."""

    @classmethod
    def of(cls, allocation: Mapping[str, Any]) -> Self | None:
        """Read one entry of GET /v1/job/:id/allocations."""
        description = str(allocation.get("DesiredDescription") or "")
        by = _STATES.get(allocation.get("DesiredStatus", "")) or _STATES.get(allocation["ClientStatus"])
        by = by or next((kind for words, kind in _DESCRIPTIONS.items() if words in description), None)
        return cls(by, str(allocation.get("PreemptedByAllocation") or "")) if by else None

    def __str__(self) -> str:
        if self.preemptor_id:
            return f"{self.by.value} by {self.preemptor or f'the allocation {self.preemptor_id[:8]}'}"
        return self.by.value
