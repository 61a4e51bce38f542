"""Judge the requests of traffic: which were lost, in which step, and for how long nothing succeeded."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from typing import Any

from nomad_testkit.events import StepEvent
from nomad_testkit.operations.http_traffic.discovery import Endpoint, Undrained
from nomad_testkit.operations.http_traffic.senders import (
    NO_INSTANCE,
    OK,
    REFUSED,
    RESET,
    TIME_OUT,
    UNMEASURED,
    UNREACHABLE,
    Outcome,
)
from nomad_testkit.words import limited

STALE_SECONDS = 2.0
"""A request that arrives later than this after its instance was last listed is late: its failure is the sender's."""
BLIND_SECONDS = 5.0
"""If all senders fail for so long, an outage could have gone unnoticed."""
_SHOWN = 10


@dataclass(frozen=True)
class Attempt:
    """One request; times are seconds since the epoch."""

    began: float
    ended: float
    endpoint: Endpoint | None
    outcome: Outcome
    instance_id: str = ""
    host: str = ""


@dataclass(frozen=True)
class Loss:
    """A request that got no successful response."""

    at: float
    """When it was sent, in seconds since the epoch."""
    cause: str
    """``refused``, ``time-out``, ``unreachable``, ``reset``, ``5xx``, ``4xx`` or ``no instance``."""
    step: str
    """The step or fault under way, such as ``drain clients-0``, or else ``after`` the last one; empty before any."""
    instance: str = ""
    """The address that it was sent to, with the host's name if it is known."""
    detail: str = ""
    """Such as ``HTTP 503``."""


@dataclass
class Results:
    """What traffic has recorded."""

    attempts: list[Attempt] = field(default_factory=list)
    steps: dict[tuple[str, float], StepEvent] = field(default_factory=dict)
    delisted: dict[Endpoint, float] = field(default_factory=dict)
    """For each instance that discovery no longer lists, when the last lookup began that did list it."""
    undrained: Sequence[Undrained] = ()

    @property
    def measured(self) -> list[Attempt]:
        """The requests whose outcome says something about the service, in the order in which they were sent."""
        attempts = [one for one in self._ordered() if one.outcome.cause != UNMEASURED and not self._is_late(one)]
        for fault in (step for step in list(self.steps.values()) if step.fault):
            attempts = _without_cut_off(attempts, fault)
        return attempts

    def note_lookup(self, earlier: Iterable[Endpoint], listed: float, found: Sequence[Endpoint]) -> None:
        """Record what discovery has `found`; the lookup that had the `earlier` instances began at `listed`."""
        self.delisted |= dict.fromkeys(set(earlier) - set(found), listed)
        for endpoint in found:
            self.delisted.pop(endpoint, None)

    def _ordered(self) -> list[Attempt]:
        return sorted(self.attempts, key=lambda attempt: attempt.began)

    def _is_late(self, attempt: Attempt) -> bool:
        listed = self.delisted.get(attempt.endpoint) if attempt.endpoint else None
        return attempt.outcome.cause != OK and listed is not None and attempt.outcome.arrived > listed + STALE_SECONDS

    @property
    def losses(self) -> list[Loss]:
        """The requests that were lost."""
        return [
            Loss(one.began, one.outcome.cause, self._step_of(one), _instance(one), one.outcome.detail)
            for one in self.measured
            if one.outcome.cause != OK
        ]

    def _step_of(self, attempt: Attempt) -> str:
        """Return the innermost step at that time; of steps side by side, the one that changes the instance's host."""

        def is_about(step: StepEvent) -> bool:
            return bool(attempt.instance_id) and names_host(step, attempt.instance_id)

        steps = list(self.steps.values())
        for moment in (attempt.began, attempt.outcome.arrived):
            if during := [step for step in steps if step.began <= moment <= step.ended]:
                return max(during, key=lambda step: (is_about(step), step.began)).what
        before = [step for step in steps if step.ended < attempt.began]
        return f"after {max(before, key=lambda step: (is_about(step), step.ended)).what}" if before else ""

    @property
    def longest_gap(self) -> float:
        """The most seconds without a successful response."""
        attempts = list(self.attempts)
        if not attempts:
            return 0.0
        moments = [one.ended for one in attempts if one.outcome.cause == OK]
        edges = [min(one.began for one in attempts), max(one.began for one in attempts)]
        return max(later - earlier for earlier, later in pairwise(sorted([*moments, *edges])))

    def blindness(self) -> str:
        """Describe the first long period in which every sender failed; empty if there was none."""
        for blind, group in groupby(self._ordered(), lambda attempt: attempt.outcome.cause == UNMEASURED):
            first, *_, last = [*group] * 2
            if blind and last.began - first.began >= BLIND_SECONDS:
                when = _during(self._step_of(first))
                return f"nothing could be sent for {last.began - first.began:.0f} s{when}: {first.outcome.detail}"
        return ""

    def outages(self) -> list[dict[str, Any]]:
        """Return the losses for the report: those that are alike and less than two seconds apart as one entry."""
        outages: list[dict[str, Any]] = []
        latest: dict[tuple[str, ...], dict[str, Any]] = {}
        for loss in self.losses:
            alike = {"cause": loss.cause, "instance": loss.instance, "step": loss.step}
            outage = latest.get(key := tuple(alike.values()))
            if outage is None or loss.at - outage["ended"] > 2.0:
                outages.append(outage := alike | {"count": 0, "began": loss.at})
                latest[key] = outage
            outage |= {"count": outage["count"] + 1, "ended": loss.at}
        return outages

    def explain(self, *, discovered: bool) -> list[str]:
        """List what was lost where, and the likely reason."""
        losses = self.losses
        counts = Counter((loss.cause, loss.detail, loss.instance, loss.step) for loss in losses)
        lines = [
            f"{count} {cause}{f' ({detail})' if detail else ''}{f' at {instance}' if instance else ''}{_during(step)}"
            for (cause, detail, instance, step), count in counts.items()
        ]
        lines = limited(lines, _SHOWN)
        by_host: dict[str, list[str]] = {}
        for one in self.undrained:
            by_host.setdefault(one.host, []).append(one.allocation)
        lines += limited(
            [f"{host} was not drained: {', '.join(names)} went down with it" for host, names in by_host.items()], _SHOWN
        )
        return lines + list(self._advice(losses, discovered=discovered))

    def _advice(self, losses: Sequence[Loss], *, discovered: bool) -> Iterable[str]:
        if self.undrained:
            yield (
                "Drain each client before it is terminated: in a lifecycle hook, or with drain_on_shutdown. Without a "
                "drain nothing replaces an allocation until its node is down, even if no request happens to fail."
            )
        drains = {step.what for step in self.steps.values() if step.drain}
        causes = {loss.cause for loss in losses if loss.step in drains}
        if causes & {REFUSED, RESET, "5xx"}:
            longer = f"{STALE_SECONDS + 1:g} s or more" if discovered else "more than the load balancer needs to notice"
            yield f"Tasks stopped while callers still had their addresses: give the group a shutdown_delay of {longer}."
        if NO_INSTANCE in causes:
            yield "A drain stops an allocation before its replacement is healthy: run more than migrate.max_parallel."


def _without_cut_off(attempts: list[Attempt], fault: StepEvent) -> list[Attempt]:
    """Leave out what failed because a fault cut off the sender's own host, while other hosts reached the instance."""
    during = [one for one in attempts if one.outcome.sender and fault.began <= one.ended and one.began <= fault.ended]
    silent = [one for one in during if one.outcome.cause in (TIME_OUT, UNREACHABLE)]
    # A host that failed to reach an instance at all is no witness: it may have succeeded before the fault took effect.
    failed = {(one.outcome.sender, one.endpoint) for one in silent}
    reached = {
        one.endpoint
        for one in during
        if one.outcome.cause == OK
        and one.outcome.sender != one.instance_id
        and (one.outcome.sender, one.endpoint) not in failed
    }
    excused = {id(one) for one in silent if one.endpoint in reached and names_host(fault, one.outcome.sender)}
    return [one for one in attempts if id(one) not in excused]


def names_host(step: StepEvent, instance_id: str) -> bool:
    """Return whether a step changes a host; a fault has its hosts only in its text."""
    return instance_id in step.hosts or (step.fault and instance_id in step.what)


def unexcused(undrained: Iterable[Undrained], steps: Mapping[Any, StepEvent]) -> list[Undrained]:
    """Leave out the hosts that a fault outside of an operation took away on purpose."""

    def is_excused(instance_id: str) -> bool:
        return {step.fault for step in list(steps.values()) if names_host(step, instance_id)} == {True}

    return [one for one in undrained if not is_excused(one.instance_id)]


def _instance(attempt: Attempt) -> str:
    return " on ".join(filter(None, [str(attempt.endpoint or ""), attempt.host]))


def _during(step: str) -> str:
    return step and (f", {step}" if step.startswith("after ") else f", during {step}")
