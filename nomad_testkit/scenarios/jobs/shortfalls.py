"""Judge one look at a job: what keeps it from working, and whether that may still pass. Nothing here does I/O."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from nomad_testkit.checks.placement import open_failures
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.cluster.check import seen_in
from nomad_testkit.jobs.refusals import VAULT, Refusal
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs import pages
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, State
from nomad_testkit.wait import Broken, Pending
lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.checks.job_state import JobState
lazy from nomad_testkit.scenarios.jobs.calls import Calls

STOPPED = "something other than the test has stopped it"
NO_IMAGE = "its image cannot be pulled"
_NO_DATA = re.compile(r"Missing: |Vault: |Template failed: (vault|nomad|kv)\.")


@dataclass(frozen=True, slots=True)
class Shortfall:
    """Why a job does not work yet."""

    seen: str
    state: State = FAILS
    """Its outcome, if it stays so."""
    is_up: bool = False
    """Whether its settling time goes on."""
    is_stuck: bool = False
    """Whether it looks beyond repair."""
    is_given_up: bool = False
    """Whether Nomad has given up, so that no grace can help."""
    is_lacking: bool = False
    """Whether it needs something that the test may be able to provide."""
    extent: int = 1
    reason: str = ""
    refusals: tuple[Refusal, ...] = ()
    is_crowded_out: bool = False
    waits_for_data: bool = False
    obstacle: str = ""
    """Why it is not judged, in the words that an acceptance holds."""


@dataclass(frozen=True, slots=True)
class Unhealthy:
    """The first allocation of a job whose services are not healthy."""

    alloc: ParsedAllocation
    why: str
    count: int
    """Of all such allocations."""
    is_past_deadline: bool
    """Whether its deployment calls it unhealthy. The job's own healthy_deadline says how slowly it may start."""


def unfinished(state: JobState) -> list[ParsedAllocation]:
    """List the allocations of the job's version that should run, and have not completed."""
    current = [alloc for alloc in state.allocations if alloc.version == state.version]
    return [alloc for alloc in current if alloc.desired == "run" and not alloc.complete]


def runs_quietly(state: JobState, verdict: Pending | Broken) -> bool:
    """Return whether a batch job that has not completed runs without any trouble."""
    allocations = unfinished(state)
    if isinstance(verdict, Broken) or not allocations:
        return False
    return all(alloc.running and not alloc.troubled for alloc in allocations)


def judge_absence(state: JobState, verdict: Pending | Broken, *, has_worked: bool, is_embedded: bool) -> Shortfall:
    """Judge a job whose allocations do not all run, or have not all completed."""
    seen, is_broken = seen_in(verdict), isinstance(verdict, Broken)
    if not has_worked:  # else the cluster is no excuse
        if refusals := _refusals(state):
            # The test's own Vault grants a secret together with its placeholder.
            is_lacking = any(refusal.server == VAULT for refusal in refusals)
            return Shortfall(seen, is_stuck=True, is_lacking=is_lacking, reason=str(refusals[0]), refusals=refusals)
        if lack := _lack(state, seen, is_embedded=is_embedded):
            waits = bool(_NO_DATA.search(seen))
            return Shortfall(seen, NOT_JUDGED, is_stuck=True, is_lacking=True, waits_for_data=waits, obstacle=lack)
        if state.is_stopped:
            return Shortfall(STOPPED, NOT_JUDGED, is_stuck=True)
        if no_place := why_no_place(state):
            is_crowded_out = any(failure.exhausted for failure in open_failures(state.decisive))
            obstacle = "the clients have no room for it" if is_crowded_out else value_of(no_place)
            return Shortfall(seen, NOT_JUDGED, is_stuck=is_broken, is_crowded_out=is_crowded_out, obstacle=obstacle)
    if is_broken and state.status == "dead" and unfinished(state):
        return Shortfall(seen, is_stuck=True, is_given_up=True)
    return Shortfall(seen, is_stuck=is_broken or _has_failed_for_good(state))


def _refusals(state: JobState) -> tuple[Refusal, ...]:
    """List what the templates of the allocations that are down may not read, each once."""
    down = [alloc for alloc in unfinished(state) if not alloc.running or alloc.idle]
    return tuple({refusal.dependency: refusal for alloc in down for refusal in alloc.refusals}.values())


def _lack(state: JobState, seen: str, *, is_embedded: bool) -> str:
    """Name the data, download or feature that the job needs, and the test's cluster does not have; empty if none."""
    if any(alloc.hits_embedded_limit for alloc in state.allocations if alloc.version == state.version):
        return "an embedded host cannot run it"
    if _NO_DATA.search(seen):
        return "it waits for a key, variable, secret or service"
    if is_embedded and "Failed to pull" in seen:
        return NO_IMAGE
    if is_embedded and "Failed Artifact Download" in seen:
        return "its artifact cannot be downloaded"
    return ""


def _has_failed_for_good(state: JobState) -> bool:
    """Return whether it is a system job with a failed allocation, which Nomad does not replace."""
    if not state.everywhere or state.why_pending():
        return False
    return any(alloc.status == "failed" for alloc in unfinished(state))


def judge_health(found: Unhealthy) -> Shortfall:
    """Judge a job that runs, and has a service that is not healthy."""
    alloc = found.alloc
    return Shortfall(
        f"{alloc.name} on {alloc.node}: {found.why}",
        is_up=bool(alloc.intended_exits.restarts),  # after each of those its checks fail for a moment
        is_stuck=found.is_past_deadline,
        extent=found.count,
        reason=found.why,
    )


def with_failing_check(failed: Shortfall, found: Unhealthy) -> Shortfall:
    """Add the cause to a failed deployment, of which Nomad says only that a deadline has passed."""
    seen = f"{failed.seen}; {judge_health(found).seen}"
    return replace(failed, seen=seen, reason=f"its deployment failed, since {found.why}")


def judge_settling(state: JobState, seconds: float, window: float) -> Shortfall | None:
    """Require that a healthy job has been up for the whole of its settling time."""
    if seconds >= window:
        return None
    seen = f"up for {seconds:.0f} of {window:g} s"
    for alloc in state.running:
        if alloc.troubled:
            return Shortfall(f"{seen}; {alloc}", is_up=True)
    return Shortfall(seen, is_up=True)


def judge_ports(calls: Calls) -> Shortfall | None:
    """Require that no port of a job has a defect."""
    if not calls.defects:
        return None
    return Shortfall("; ".join(calls.defects[:2]), is_up=True, is_stuck=calls.has_cause, extent=len(calls.defects))


def judge_pages(
    before: Mapping[str, pages.Answers], now: Mapping[str, pages.Answers], calls: Calls
) -> Shortfall | None:
    """Require that the pages which responded before a change still do, and that no service answers only errors."""
    if fallen := list(pages.fallen(before, now)):
        return Shortfall("; ".join(fallen[:2]), is_up=True, is_stuck=True)
    if broken := pages.only_errors(now, calls.listeners):  # it may be warming up, so it gets all the time to start
        return Shortfall("; ".join(broken[:2]), is_up=True, extent=len(broken))
    return None
