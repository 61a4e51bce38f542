"""Detect step changes in a series of durations, such as an image that became slower.

Durations have long tails, so everything works on medians. The series is cut into the parts with the least absolute
deviation from their medians, with a penalty for each part. Cuts that fail `_is_step` are then undone, smallest first.
"""

from collections.abc import Sequence
from itertools import pairwise, product
from math import log, sqrt
from statistics import median
from typing import Any

from nomad_testkit.report.history.store import RunFigures

_LEAST = 4
"""The fewest runs on each side of a step; three outliers are no step."""
_SHARE, _SECONDS = 0.15, 0.5
_SIGMAS = 2.5
"""How far a step exceeds the noise, in standard deviations."""
_ORDERED = 0.9
"""The share of all pairs of an earlier and a later run that must differ in the same direction as the medians."""
_MAD_TO_SIGMA = 1.4826
"""Scales a median absolute deviation to the standard deviation of normal noise."""
_FACTS = {"image": "images", "Consul": "consul", "Nomad": "nomad", "region": "region"}


def least_change(seconds: float) -> float:
    """Return the smallest change of a duration that matters."""
    return max(_SECONDS, _SHARE * seconds)


def changes(before: RunFigures, run: RunFigures) -> list[str]:
    """Describe how the image, the agents and the region differ between two runs."""
    facts = [(word, getattr(before, name), getattr(run, name)) for word, name in _FACTS.items()]
    return [f"{word} {old} -> {new}" for word, old, new in facts if old and new and old != new]


def steps(series: Sequence[tuple[RunFigures, float]]) -> list[dict[str, Any]]:
    """Return each step in JSON types: its first run, the medians before and after it, and what else changed."""
    runs, figures = [run for run, _ in series], [seconds for _, seconds in series]
    if len(figures) < 2 * _LEAST:
        return []
    noise = _MAD_TO_SIGMA / sqrt(2) * median(abs(late - early) for early, late in pairwise(figures))
    cuts = _cuts(figures, noise)
    while True:
        parts = [figures[begin:end] for begin, end in pairwise([0, *cuts, len(figures)])]
        sides = dict(zip(cuts, pairwise(parts), strict=True))
        wrong = [(abs(median(b) - median(a)), cut) for cut, (a, b) in sides.items() if not _is_step(a, b, noise)]
        if not wrong:
            break
        cuts.remove(min(wrong)[1])
    return [
        {
            "run_id": runs[cut].run_id,
            "before": median(before),
            "after": median(after),
            "changes": changes(runs[cut - 1], runs[cut]),
        }
        for cut, (before, after) in sides.items()
    ]


def _cuts(figures: Sequence[float], noise: float) -> list[int]:
    """Return the indices of the cheapest cuts, by dynamic programming over the beginning of the last part."""
    scale = max(noise, _SHARE * median(figures) / _SIGMAS) / sqrt(2)
    penalty = 2 * scale * log(len(figures))  # the Bayesian information criterion for a Laplace distribution
    cheapest: dict[int, tuple[float, list[int]]] = {0: (0.0, [])}
    for end in range(_LEAST, len(figures) + 1):
        cheapest[end] = min(
            (cost + sum(_deviations(figures[begin:end])) + penalty, [*cuts, begin])
            for begin, (cost, cuts) in cheapest.items()
            if end - begin >= _LEAST
        )
    return cheapest[len(figures)][1][1:]


def _deviations(figures: Sequence[float]) -> list[float]:
    middle = median(figures)
    return [abs(one - middle) for one in figures]


def _is_step(before: Sequence[float], after: Sequence[float], noise: float) -> bool:
    old, new = median(before), median(after)
    spread = _MAD_TO_SIGMA * median(_deviations(before) + _deviations(after))
    if abs(new - old) < max(least_change(old), _SIGMAS * spread, _SIGMAS * noise):
        return False
    for own, part, other in ((old, before, new), (new, after, old)):
        if sum(abs(one - own) < abs(one - other) for one in part) < _LEAST:
            return False
    ordered = sum((late - early) * (new - old) > 0 for early, late in product(before, after))
    return ordered >= _ORDERED * len(before) * len(after)
