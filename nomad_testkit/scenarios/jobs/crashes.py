"""Count how often a job's tasks crash while it is watched."""

import re
from collections import Counter
from dataclasses import replace

lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.checks.job_state import JobState
lazy from nomad_testkit.scenarios.jobs.outcome import Outcome

CRASHES = 2
"""With how many crashes of one allocation a job is given up."""
_ONE_CRASH = 10.0
"""Seconds within which crashes count as one: a task may exit a few times while it waits for something."""
_MUCH_SHORTER = 5
"""A task that exits with 0 after a run that is so many times shorter than before has not done its work."""
_INVALID = re.compile(r"task .+?: Failed Validation")
_CANNOT_EXECUTE = re.compile(r"task .+?: Terminated: Exit Code: 12[67]\b")


def without_intended_exits(alloc: ParsedAllocation, before: Outcome | None) -> ParsedAllocation:
    """Return an allocation as if its tasks had kept running where their restart blocks intend them to exit."""
    exits = alloc.intended_exits
    if before and exits.shortest_run * _MUCH_SHORTER < before.shortest_run:
        return alloc
    alloc = replace(alloc, restarts=alloc.restarts - exits.restarts)
    return replace(alloc, status="running", idle=()) if exits.is_resting and alloc.desired == "run" else alloc


class Crashes:
    """The crashes in one proof. `before` is what the job showed before a change."""

    def __init__(self, before: Outcome | None) -> None:
        self._before = before
        self._ends: Counter[str] | None = None
        """How often the tasks of each allocation and its predecessors have ended unasked."""
        self._times: dict[str, list[float]] = {}
        self._is_invalid = self._cannot_execute = False

    @property
    def count(self) -> int:
        """How often one allocation has crashed."""
        return max(map(len, self._times.values()), default=0)

    @property
    def are_too_many(self) -> bool:
        """Whether the job is given up."""
        # Another job may install a missing binary, so that needs a crash since the last one came up.
        if not self._before and (self._is_invalid or (self._cannot_execute and self.count > 0)):
            return True
        return self.count >= CRASHES + (self._before.crashes if self._before else 0)

    def forgive(self) -> None:
        """Count anew."""
        self._times.clear()

    def note(self, state: JobState, now: float) -> bool:
        """Count what has happened since the last call, and return whether any task has ended."""
        down = [alloc for alloc in state.allocations if not (alloc.running or alloc.complete)]
        hopeless = down if len(down) == len(state.allocations) else []
        self._is_invalid = any(alloc.status == "failed" and _INVALID.match(alloc.event) for alloc in hopeless)
        self._cannot_execute = any(alloc.restarts > 1 and _CANNOT_EXECUTE.match(alloc.event) for alloc in hopeless)
        ends, asked, unwatched = Counter[str](), set[str](), set[str]()
        for alloc in state.allocations:
            slot = f"{alloc.name} {alloc.node_id}" if state.everywhere else alloc.name
            ends[slot] += alloc.restarts + (alloc.status == "failed")
            if state.everywhere:  # its failed predecessors are not listed
                ends[slot] += len(alloc.replaced_at)
            if alloc.running and "re-rendered" in alloc.event:
                asked.add(slot)
            elif alloc.running and alloc.restarts and self._before and alloc.id not in self._before.allocations:
                unwatched.add(slot)  # it has crashed on its new host, while nobody looked
        ended = unwatched if self._ends is None else set(ends - self._ends)
        self._ends = ends
        for slot in ended - asked:
            times = self._times.setdefault(slot, [])
            if not times or now - times[-1] >= _ONE_CRASH:
                times.append(now)
        return bool(ended)
