"""The allocations that a job has lost and that have no successor: why each ended, and whether Nomad replaces it."""

from collections.abc import Mapping
from typing import Any

from nomad_testkit.checks.allocations import ParsedAllocation, will_replace
from nomad_testkit.checks.capacity import fits_an_empty_client
from nomad_testkit.checks.job_state import JobState
from nomad_testkit.checks.placement import open_failures
from nomad_testkit.jobs.durations import as_duration
from nomad_testkit.jobs.endings import EndedBy
from nomad_testkit.words import counted, limited

_MOST_SHOWN = 3


def unreplaced(state: JobState) -> list[ParsedAllocation]:
    """List the current version's allocations that have failed or were taken away, and are the newest of their name."""
    newest: dict[tuple[str, str], ParsedAllocation] = {}
    for alloc in sorted(state.allocations, key=lambda alloc: alloc.created):
        newest[alloc.name, alloc.node_id if state.everywhere else ""] = alloc
    current = [alloc for _, alloc in sorted(newest.items()) if alloc.version == state.version]
    return [alloc for alloc in current if alloc.ending or alloc.status == "failed"]


def crowded_out(state: JobState) -> list[ParsedAllocation]:
    """List the allocations whose ending is why the job has no room: it would fit its clients if they were empty."""
    full = {
        failure.group
        for failure in open_failures(state.decisive)
        if failure.exhausted and fits_an_empty_client(failure.metric, state.clients)
    }
    return [
        alloc
        for alloc in unreplaced(state)
        if alloc.ending and (alloc.group in full or alloc.ending.by is EndedBy.PREEMPTION)
    ]


def describe_endings(allocations: list[ParsedAllocation]) -> list[str]:
    """Say what has ended the first few of some allocations."""
    return limited([f"{alloc.name} on {alloc.node} {alloc.ending}" for alloc in allocations], _MOST_SHOWN)


def replacement_lines(state: JobState) -> list[str]:
    """Say for the first few allocations without a successor why they ended, and whether one will come."""
    named = crowded_out(state)  # the reason for the failed placement begins with these
    others = [alloc for alloc in unreplaced(state) if alloc not in named]
    lines = [f"{alloc.name} {_end_of(alloc)}; {_outlook(state, alloc)}" for alloc in others]
    lines += [f"{alloc.name}: {_outlook(state, alloc)}" for alloc in named]
    lines = limited(list(dict.fromkeys(lines)), _MOST_SHOWN)
    if state.is_stopped:
        lines.append("the job is stopped, so Nomad runs none of its allocations")
    return lines


def _end_of(alloc: ParsedAllocation) -> str:
    if alloc.ending:
        return str(alloc.ending)
    return f"has failed after {alloc.fatal_signal} was sent to it through Nomad" if alloc.fatal_signal else "has failed"


def _outlook(state: JobState, alloc: ParsedAllocation) -> str:
    if any(failure.group == alloc.group for failure in open_failures(state.decisive)):
        return "Nomad replaces it once a client fits"
    if state.everywhere:
        if alloc.ending:
            return "a system or sysbatch job gets no replacement on another client"
        return "Nomad does not reschedule the allocations of a system or sysbatch job"
    if not alloc.healthy and any(one.version == alloc.version and one.status == "failed" for one in state.deployments):
        return "Nomad places nothing more for a deployment that has failed"
    policy = state.rescheduling.get(alloc.group, {})
    for evaluation in state.evaluations:
        if evaluation.id == alloc.follow_up and evaluation.unfinished and evaluation.wait_until:
            return f"Nomad replaces it at {evaluation.wait_until[:19]} UTC"
    if will_replace(alloc, policy):
        return "its reschedule block allows a replacement"
    return "it has no replacement yet" if alloc.ending else _why_not_rescheduled(policy)


def _why_not_rescheduled(policy: Mapping[str, Any]) -> str:
    if policy.get("Unlimited"):  # Nomad has stopped it for another reason
        return "it has no replacement yet"
    if not policy.get("Attempts"):
        return "its reschedule block allows no replacement (attempts = 0)"
    allowed = f"{counted(policy['Attempts'], 'attempt')} in {as_duration(policy.get('Interval') or 0)}"
    return f"it gets no replacement, since it has used the {allowed} of its reschedule block"
