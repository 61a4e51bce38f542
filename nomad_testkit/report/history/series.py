"""Group the figures of comparable runs: the same example, size and target."""

from collections.abc import Iterable, Mapping, Sequence
from statistics import median
from typing import Any

from nomad_testkit.report.history.steps import steps
from nomad_testkit.report.history.store import RunFigures

PASSED = "passed"
NOT_READY = "not ready"
READY = "ready"
"""The name of the time from a deployment's start until the cluster was ready."""


def compared(runs: Iterable[RunFigures]) -> list[dict[str, Any]]:
    """Return the figures of comparable runs by their groups, in JSON types, those of the latest run last."""
    groups: dict[tuple[str, str, str], list[RunFigures]] = {}
    for run in sorted(runs, key=lambda run: run.began):
        groups.setdefault((run.example, run.shape, run.target), []).append(run)
    rows = []
    for (example, shape, target), members in sorted(groups.items(), key=lambda group: group[1][-1].began):
        if figures := _figures(members):
            rows.append({"example": example, "shape": shape, "target": target, "figures": figures})
    return rows


def _figures(runs: Sequence[RunFigures]) -> list[dict[str, Any]]:
    figures: dict[str, list[tuple[RunFigures, float]]] = {}
    for run in runs:
        if run.outcome == NOT_READY:  # a failed deployment has no comparable times
            continue
        # A failed test affects the healing times, but not those of the deployment.
        healing = run.healing if run.outcome == PASSED else {}
        for name, seconds in {**durations(run.phases), **healing}.items():
            figures.setdefault(name, []).append((run, seconds))
    return [
        {
            "name": name,
            "median": median(seconds for _, seconds in series),
            "runs": [
                {"run_id": run.run_id, "began": run.began, "outcome": run.outcome, "seconds": seconds}
                for run, seconds in series
            ],
            "steps": steps(series),
        }
        for name, series in figures.items()
    ]


def durations(phases: Mapping[str, float]) -> dict[str, float]:
    """Return the duration of each phase, and of all together.

    >>> durations({"hosts up": 7.0, "Consul leader": 9.5})
    {'hosts up': 7.0, 'Consul leader': 2.5, 'ready': 9.5}
    """
    seconds, before = {}, 0.0
    for name, end in sorted(phases.items(), key=lambda phase: phase[1]):
        seconds[name], before = end - before, end
    return {**seconds, READY: before} if seconds else {}
