"""What the checks that every cluster has to pass say together, such as why one does not become ready."""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from nomad_testkit.checks import CHECKS
from nomad_testkit.checks.entry import EntryAnswers
from nomad_testkit.cluster.check import Check, NotLookedAt, Verdict, brief, is_shared, needs_of, seen_in, verdicts
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.examples.roles import AgentCounts
from nomad_testkit.wait import Broken, Pending
lazy from nomad_testkit.cluster.cluster import Cluster

logger = logging.getLogger(__name__)

_OF_CONNECTED: Mapping[str, Callable[[AgentCounts], Check[Any]]] = {"entry-answers": lambda sizes: EntryAnswers()}
"""The checks that only a connected cluster has to pass. They come last: a dead host explains a dead address."""


def named_checks() -> dict[str, Callable[[AgentCounts], Check[Any]]]:
    """Return every check that has a name, causes before their consequences."""
    return {**CHECKS, **_OF_CONNECTED}


@dataclass(frozen=True)
class Judged:
    """A check and its last verdict."""

    name: str
    check: Check[Any]
    verdict: Verdict | NotLookedAt

    @property
    def word(self) -> str:
        """``ok``, ``pending`` while the check may still hold, ``broken``, or ``not looked at``."""
        return "not looked at" if isinstance(self.verdict, NotLookedAt) else type(self.verdict).__name__.lower()

    @property
    def failed(self) -> bool:
        """Whether the check does not hold."""
        return isinstance(self.verdict, Pending | Broken)

    @property
    def seen(self) -> str:
        """What was seen."""
        return seen_in(self.verdict)


def all_checks(cluster: Cluster) -> Sequence[str]:
    """List the checks that a cluster has to pass."""
    passable = [name for name, make in CHECKS.items() if not unmet(cluster, *needs_of(make(AgentCounts(1, 1, 1))))]
    return [*passable, *(_OF_CONNECTED if is_shared(cluster) else ())]


def look(cluster: Cluster, names: Sequence[str]) -> list[Judged]:
    """Make some of the checks once, all at the same time."""
    chosen = {name: named_checks()[name](cluster.wanted_agents) for name in dict.fromkeys(names)}
    outcomes = verdicts(cluster, [*chosen.values()])
    return [Judged(name, check, verdict) for (name, check), verdict in zip(chosen.items(), outcomes, strict=True)]


def in_order(judged: Sequence[Judged]) -> list[Judged]:
    """Sort failed checks first, and causes before their consequences."""
    places = list(named_checks())
    return sorted(judged, key=lambda check: (not check.failed, check.word != "broken", places.index(check.name)))


def diagnosis(cluster: Cluster) -> str:
    """List the checks that fail in a cluster that does not become ready, causes first; empty if none. Never raises."""
    try:
        failed = [check for check in in_order(look(cluster, all_checks(cluster))) if check.failed]
    except Exception as error:  # it must not hide the failure that it explains
        logger.warning("the cluster cannot be checked: %s", error)
        return ""
    if not failed:
        return ""
    more = [f"- and {len(failed) - _TOLD} more, which `nomad-testkit check` tells"] if len(failed) > _TOLD else []
    return "\n".join(
        ["", "Failing checks:", *(f"- {check.name}: {brief(check.seen)}" for check in failed[:_TOLD]), *more]
    )


_TOLD = 4
"""Failing checks that a diagnosis lists: the others are usually their consequences."""
