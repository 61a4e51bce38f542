"""What a proof says at its end: how a job fails, or what a working one has shown. Nothing here does I/O."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.jobs.task_events import crash_reason
from nomad_testkit.results.values import digest, value_of
from nomad_testkit.scenarios.jobs import pages
from nomad_testkit.scenarios.jobs.crashes import CRASHES
from nomad_testkit.scenarios.jobs.outcome import FAILS, WORKS, Outcome
from nomad_testkit.scenarios.jobs.shortfalls import unfinished
lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.checks.job_state import JobState
lazy from nomad_testkit.checks.service_health import ServiceInstance
lazy from nomad_testkit.jobs.task_output import TaskOutput
lazy from nomad_testkit.scenarios.jobs.calls import Calls

_CANNOT_RUN = re.compile(
    r"task .+?: (Driver Failure|Failed Validation|Killing: Template failed: .*\bparse: "
    r"|Terminated: (Exit Code: (126|127|137)\b|OOM Killed))"
)
"""The events of a task that cannot be started, whose program the shell cannot run, or that is killed for its memory."""


def judge_failure(last: Outcome, state: JobState, crashes: int, output: TaskOutput | None) -> Outcome:
    """Complete a job's last outcome by how often it has crashed, and by what a failed task wrote."""
    seen, failure, written = last.seen, _how_it_fails(last, state), ""
    if crashes >= CRASHES:
        seen = f"it keeps crashing: {seen}"
    if output is not None:
        written = output.cause
        seen += f"; its task {output.task} wrote: {written}"
        failure += f" (output {digest(value_of(written))})"
    crash = _last_crash(state, crashes)
    reason = last.reason or why_down(last, state)
    if last.refusals:
        crash = ""  # Nomad has given up on the template, and the task has not run
    if crash:
        reason = crash_reason(crash, written)
    extent = max(last.extent, _count_failing(state))
    return Outcome(
        FAILS,
        seen,
        failures=(failure,),
        extent=extent,
        reason=reason,
        has_crashed=bool(crash),
        cannot_run=bool(_CANNOT_RUN.match(crash)),
        refusals=last.refusals,
    )


def why_down(last: Outcome, state: JobState) -> str:
    """Return why the job has no place, or what a task waits for, if that is a part of what was seen."""
    events = [alloc.event for alloc in unfinished(state) if not alloc.running]
    for why in (why_no_place(state), *events):
        if why and why in last.seen:
            return why
    return ""


def _crashed(state: JobState) -> list[ParsedAllocation]:
    return [alloc for alloc in state.allocations if alloc.event and (alloc.restarts or alloc.status == "failed")]


def _last_crash(state: JobState, crashes: int) -> str:
    """Return the event of the latest crash; empty if the job has recovered, and fails for another reason."""
    is_down = not state.running or not all(alloc.running for alloc in unfinished(state))
    crashed = _crashed(state)
    if crashed and (is_down or crashes >= CRASHES):
        return max(crashed, key=lambda alloc: alloc.changed_at).event
    return ""


def _how_it_fails(last: Outcome, state: JobState) -> str:
    """A task's event is the same in each round of a crash loop, whereas the job's state is not."""
    crashed = _crashed(state)
    if crashed:
        return min(value_of(alloc.event, with_numbers=True) for alloc in crashed)
    if last.refusals:
        return value_of(f"its template may not read {min(one.dependency for one in last.refusals)}")
    return value_of(last.seen.partition("; ")[0])


def _count_failing(state: JobState) -> int:
    """Count the allocations that have crashed or do not run; a replacement counts as one with its predecessors."""
    slots = set()
    for alloc in unfinished(state):
        if alloc.troubled or not alloc.running:
            slots.add((alloc.name, alloc.node_id if state.everywhere else ""))
    return len(slots)


@dataclass(frozen=True, slots=True)
class Working:
    """All that was seen of a service that works."""

    state: JobState
    instances: Sequence[ServiceInstance]
    calls: Calls
    answers: Mapping[str, pages.Answers]
    earlier_answers: Mapping[str, pages.Answers]
    """Those from before a change."""
    window: float
    """The seconds for which it has been up."""
    crashes: int
    shortest_run: float | None
    """Of the runs that ended as its restart block intends; None without any."""


def judge_service(seen: Working) -> Outcome:
    """Return the outcome of a working service, with all that it has to show again after a change."""
    listeners = seen.calls.listeners
    return Outcome(
        WORKS,
        _summary(seen),
        responding=frozenset(seen.calls.responding),
        allocations=frozenset(alloc.id for alloc in seen.state.running),
        ports=frozenset(listener.names[-1] for listener in listeners),
        pages=seen.answers,
        services=pages.pages_of_services(seen.answers, listeners),
        shortest_run=seen.window if seen.shortest_run is None else seen.shortest_run,
    )


def _summary(seen: Working) -> str:
    running = f"{len(seen.state.running)} running"
    if seen.window:
        mishap = "restart" if seen.shortest_run is None else "crash"
        running += f" for {seen.window:g} s without a {mishap}"
    shown = [running]
    if any(instance.checks for instance in seen.instances):
        shown.append("checks pass")
    if seen.calls.responding:
        shown.append("responds to other hosts")
    statuses = {status for one in seen.answers.values() for status in one.statuses if status}
    if statuses:
        shown.append(f"answers HTTP {' and '.join(map(str, sorted(statuses)))}")
    return "; ".join([", ".join(shown), *_remarks(seen)])


def _remarks(seen: Working) -> list[str]:
    """List what is odd about a working service."""
    notes = [f"{name} is not reached: {why}" for name, why in seen.calls.silent.items()]
    for name, answers in seen.answers.items():
        if answers.has_server_error:
            notes.append(f"{name} answers {answers.shown()}")
    notes += pages.changed_bodies(seen.earlier_answers, seen.answers)
    troubled = [alloc for alloc in seen.state.running if alloc.troubled]
    if seen.crashes and troubled:
        notes.append(f"it crashed once before: {troubled[0].event}")
    if seen.shortest_run is not None:
        notes.append(f"it exits with 0 after {seen.shortest_run:.0f} s, as its restart block intends")
    return notes
