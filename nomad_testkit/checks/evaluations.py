"""Nomad's evaluations of a job, and the task groups that the scheduler found no node for."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

BY_CLASS = "computed class ineligible"
"""The filter that names only a class of nodes (scheduler/feasible.go)."""
_COLLIDING = "network: port collision"
"""Among a node's own allocations (scheduler/rank.go); a port of the job is a "reserved port collision"."""
_ONE_A_NODE = ("distinct_hosts", "distinct_property")


@dataclass(frozen=True, slots=True)
class PlacementFailure:
    """One task group that the scheduler found no node for, with its entry of an evaluation's `FailedTGAllocs`."""

    group: str
    metric: Mapping[str, Any]

    @property
    def by_class(self) -> bool:
        """Whether Nomad gives only the class of some nodes as the reason."""
        return BY_CLASS in (self.metric.get("ConstraintFiltered") or {})

    @property
    def exhausted(self) -> bool:
        """Whether some nodes have too little left of a resource."""
        return bool(self.metric.get("DimensionExhausted"))

    @property
    def met_colliding_ports(self) -> bool:
        """Whether two allocations of some node have the same port, so that it takes no further one."""
        return _COLLIDING in (self.metric.get("DimensionExhausted") or {})

    @property
    def found_no_node(self) -> bool:
        """Whether the scheduler had no node to consider; for a system job it lists only those that it filtered."""
        return not any((self.metric.get("NodesAvailable") or {}).values()) and not self.metric.get("NodesEvaluated")

    @property
    def lacks_room(self) -> bool:
        """Whether another client would help: the fitting ones are full, have their one allocation, or are none."""
        filters = self.metric.get("ConstraintFiltered") or {}
        return self.exhausted or self.found_no_node or any(name in _ONE_A_NODE for name in filters)


@dataclass(frozen=True, slots=True)
class Evaluation:
    """One evaluation of a job."""

    id: str
    status: str
    description: str
    blocked_by: str
    """The id of the evaluation that waits for resources, if this one could not place everything."""
    failures: tuple[PlacementFailure, ...]
    created: int = 0
    """The Raft index at which it was created."""
    wait_until: str = ""
    """When the scheduler will process a delayed one, as Nomad formats times; empty for any other."""
    modified: int = 0
    """The Raft index at which it last changed."""

    @classmethod
    def parse(cls, evaluation: Mapping[str, Any]) -> Evaluation:
        """Read one entry of GET /v1/job/:id/evaluations."""
        failed = evaluation.get("FailedTGAllocs") or {}
        waits = str(evaluation.get("WaitUntil") or "")
        return cls(
            id=str(evaluation["ID"]),
            status=str(evaluation["Status"]),
            description=str(evaluation.get("StatusDescription") or ""),
            blocked_by=str(evaluation.get("BlockedEval") or ""),
            failures=tuple(PlacementFailure(group, failed[group]) for group in sorted(failed)),
            created=int(evaluation.get("CreateIndex") or 0),
            wait_until="" if waits.startswith("0001-") else waits,
            modified=int(evaluation.get("ModifyIndex") or 0),
        )

    @property
    def unfinished(self) -> bool:
        """Whether the scheduler has still to process it, now or after its delay."""
        return self.status == "pending"
