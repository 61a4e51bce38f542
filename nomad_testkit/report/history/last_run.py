"""Compare runs with the last comparable ones in the history."""

from collections.abc import Iterable, Sequence

from nomad_testkit.errors import HistoryError
from nomad_testkit.report.history.series import NOT_READY, PASSED, durations
from nomad_testkit.report.history.steps import changes, least_change
from nomad_testkit.report.history.store import RunFigures, RunHistory, runs_of
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.words import format_duration, format_time, short

_RUNS = 10
"""The earlier runs in which a failed test is looked up."""


def compare_with_history(report: RunReport) -> dict[str, list[str]]:
    """Compare a report's clusters with this machine's history, which may be unusable."""
    runs = runs_of(report)
    try:
        return since_last(runs, RunHistory().last()) if runs else {}
    except HistoryError:  # adding the run to the history reports it
        return {}


def since_last(runs: Iterable[RunFigures], history: Sequence[RunFigures]) -> dict[str, list[str]]:
    """Describe by run id how each run differs from the last one of the same example, size and target."""
    remarks = {}
    for run in runs:
        alike = [past for past in history if past.run_id != run.run_id and past.began < run.began and _alike(past, run)]
        if alike:
            alike.sort(key=lambda past: past.began)
            remarks[run.run_id] = differences(alike[-1], run) + earlier_failures(alike[-_RUNS:], run)
    return remarks


def _alike(before: RunFigures, run: RunFigures) -> bool:
    # The size of a cluster that was never ready may be unknown.
    same_size = before.shape == run.shape or run.outcome == NOT_READY
    return same_size and (before.example, before.target) == (run.example, run.target)


def differences(before: RunFigures, run: RunFigures) -> list[str]:
    """Describe what fails newly, what is slower, and what else changed."""
    ended = "was never ready" if before.outcome == NOT_READY else before.outcome
    remarks = [f"The last such run was {before.run_id} at {format_time(before.began, '%Y-%m-%d %H:%M')}; it {ended}."]
    if before.outcome == PASSED != run.outcome:
        remarks.append("Newly failing")
    earlier = {**durations(before.phases), **before.healing}
    for name, seconds in {**durations(run.phases), **run.healing}.items():
        then = earlier.get(name, seconds)
        if seconds - then >= least_change(then):
            remarks.append(f"Slower: {name} took {format_duration(seconds)} instead of {format_duration(then)}")
    return remarks + [f"Changed: {change}" for change in changes(before, run)]


def earlier_failures(before: Sequence[RunFigures], run: RunFigures) -> list[str]:
    """Describe for each failed test how often it failed in the runs before."""
    remarks = []
    for nodeid in (nodeid for nodeid, passed in run.tests.items() if not passed):
        results = [past.tests[nodeid] for past in before if nodeid in past.tests]
        if results:
            remarks.append(f"{short(nodeid)} failed in {results.count(False)} of the {len(results)} runs before")
    return remarks
