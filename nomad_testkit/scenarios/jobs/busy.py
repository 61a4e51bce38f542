"""Tell a job that is broken from one that this machine was too busy to start."""

import os
import re

lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.checks.job_state import JobState

BUSY = 4.0
"""The load for each processor from which time-outs say nothing about a job."""
_STARTING = re.compile(r"$|task \S+: (Received|Task Setup|Driver|Started):(?!.*its client logs)")
"""The last event of an allocation to which nothing bad has happened."""
_TIMED_OUT = re.compile(r"timeout while waiting for plugin|context deadline exceeded|Client\.Timeout exceeded")


def why_too_busy(state: JobState, seen: str) -> str:
    """Describe this machine's load, if that is high and the job has only been slow; else return nothing.

    `seen` is why the job does not work.
    """
    # The average of five minutes covers a start that has timed out some time ago.
    load, processors = max(os.getloadavg()[:2]), os.cpu_count() or 1
    if load < BUSY * processors:
        return ""
    current = [alloc for alloc in state.allocations if alloc.version == state.version and alloc.desired == "run"]
    late = [alloc for alloc in current if alloc.troubled or not (alloc.running or alloc.complete)]
    is_only_slow = all(map(_is_only_slow, late)) if late else bool(_TIMED_OUT.search(seen))
    if not is_only_slow:
        return ""
    return f"the machine was too busy to start it, with a load of {load:.0f} on {processors} processors"


def _is_only_slow(alloc: ParsedAllocation) -> bool:
    is_starting = alloc.status == "pending" and not alloc.troubled and _STARTING.match(alloc.event)
    return bool(is_starting or _TIMED_OUT.search(alloc.event))
