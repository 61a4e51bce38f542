"""Delta debugging: find the smallest sets of changes that cause a failure, with as few trials as possible.

The changes are in a row, the likely ones first. Bisection finds the shortest beginning of the row that fails; its last
change is needed. That is repeated with the changes before it until the needed ones fail on their own. Unlike a half of
the changes, a beginning never separates two that fail only together.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import accumulate

Shown = frozenset[Hashable] | None
"""The causes of the failure that a trial has shown, maybe none; None if it could not tell."""
type Trial[T: Hashable] = Callable[[frozenset[T]], Shown]


class OutOfTimeError(Exception):
    """A trial raises this when the time limit has ended."""


class End(Enum):
    """Why a search has ended."""

    SOLVED = "solved"
    """Without the culprits, nothing of the failure is left."""
    OUT_OF_TIME = "out of time"
    UNRESOLVED = "unresolved"
    """The trial without the culprits could not tell."""
    UNEXPLAINED = "unexplained"
    """Even all changes together do not cause the failure."""


@dataclass(frozen=True)
class Found[T: Hashable]:
    """The result of a search."""

    end: End
    proven: tuple[tuple[T, ...], ...] = ()
    """Independent sets: each causes the failure, and a cause of it is gone without them."""
    sufficient: tuple[tuple[T, ...], ...] = ()
    """Sets that cause the failure, but no trial has shown it gone without them."""
    suspects: tuple[T, ...] = ()
    """If the time has ended: the changes among which the next culprit is, the likely ones first."""


def search[T: Hashable](
    weights: Mapping[T, float], causes: frozenset[Hashable], added: Trial[T], removed: Trial[T]
) -> Found[T]:
    """Search the keys of `weights`, in their order, for what causes a failure.

    `added` tries the good version with some changes, and `removed` the bad one without some. The caller has shown
    that the good version lacks the `causes`, and that the bad one has them.
    """
    return _Search(weights, causes, added).run(removed)


class _Search[T: Hashable]:
    def __init__(self, weights: Mapping[T, float], causes: frozenset[Hashable], added: Trial[T]) -> None:
        self._weights, self._causes, self._added = weights, causes, added
        self._tried: dict[frozenset[T], Shown] = {frozenset(): frozenset()}
        self._suspects: Sequence[T] = ()

    def run(self, removed: Trial[T]) -> Found[T]:
        proven: list[tuple[T, ...]] = []
        sufficient: list[tuple[T, ...]] = []
        found: set[T] = set()
        end = End.SOLVED
        try:
            while self._causes:
                culprit = self._failing_set([change for change in self._weights if change not in found])
                if not culprit:
                    end = End.UNEXPLAINED
                    break
                sufficient.append(culprit)
                found.update(culprit)
                self._suspects = ()
                if (left := removed(frozenset(found))) is None:
                    end = End.UNRESOLVED
                    break
                gone = [one for one in sufficient if self._shown(one) - left]
                proven += gone
                sufficient = [one for one in sufficient if one not in gone]
                self._causes &= left
        except OutOfTimeError:
            return Found(End.OUT_OF_TIME, tuple(proven), tuple(sufficient), tuple(self._suspects))
        return Found(end, tuple(proven), tuple(sufficient))

    def _shown(self, changes: Sequence[T]) -> frozenset[Hashable]:
        """Return the remaining causes that some changes show. A trial that cannot tell shows none."""
        key = frozenset(changes)
        if key not in self._tried:
            self._tried[key] = self._added(key)
        return (self._tried[key] or frozenset()) & self._causes

    def _failing_set(self, row: list[T]) -> tuple[T, ...]:
        """Return a set that fails, and does not without any one of its changes; empty if the whole row passes."""
        needed: list[T] = []
        while not self._shown(needed):
            length = self._shortest_failing(needed, row)
            if not length:
                return ()
            needed.insert(0, row[length - 1])
            row = row[: length - 1]
            self._suspects = [*needed, *row]
        return self._minimal(needed)

    def _shortest_failing(self, needed: list[T], row: list[T]) -> int:
        """Return how many changes of a row it takes to fail with the needed ones; 0 if all of them do not."""
        sums = [0.0, *accumulate(self._weights[change] for change in row)]
        passing, failing = 0, len(row)
        while failing - passing > 1:
            self._suspects = [*needed, *row[passing:failing]]
            half = (sums[passing] + sums[failing]) / 2
            _, middle = min((abs(sums[length] - half), length) for length in range(passing + 1, failing))
            if self._shown([*needed, *row[:middle]]):
                failing = middle
            else:
                passing = middle
        self._suspects = [*needed, *row[passing:failing]]
        # No trial is needed for this, unless it is the whole row.
        return failing if self._shown([*needed, *row[:failing]]) else 0

    def _minimal(self, needed: list[T]) -> tuple[T, ...]:
        """Drop what is needed only because a trial could not tell, as with one of two packages that need each other."""
        self._suspects = needed
        for change in needed:
            if self._shown([change]):
                return (change,)
        for change in needed:
            rest = [other for other in needed if other != change]
            if self._shown(rest):
                return self._minimal(rest)
        return tuple(needed)
