"""Group the jobs that do not run by their cause. A registry that keeps several from running is one entry."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from nomad_testkit.events import JobEvent
from nomad_testkit.report.causes import Failure
from nomad_testkit.results.result import JOB, NOT_JUDGED, Result
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs.rows import NONE_JUDGED
from nomad_testkit.words import counted, cut_end, short_list

_MOST_NAMES, _MOST_CAUSES, _LONGEST = 8, 4, 160
_MANY = 3
"""Fewer jobs keep their own entries, which have the details."""
_EXCUSED = "a failure that may be the test's fault"


@dataclass(frozen=True)
class SkippedJobs:
    """The jobs that are skipped for one cause."""

    why: str
    rows: Sequence[JobEvent]

    @property
    def names(self) -> str:
        """The first of their names."""
        return short_list([row.job for row in self.rows], _MOST_NAMES)

    @property
    def response(self) -> str:
        """The cause with the registry's own words, if one is at fault; without the notes of any job."""
        return self.rows[0].obstacle or self.why


def by_cause(rows: Sequence[JobEvent]) -> list[SkippedJobs]:
    """Group the rows of skipped jobs, the largest group first; the smallest share the last."""
    groups = _groups(rows)
    if len(groups) <= _MOST_CAUSES:
        return groups
    others = [replace(row, obstacle="") for group in groups[_MOST_CAUSES - 1 :] for row in group.rows]
    return [*groups[: _MOST_CAUSES - 1], SkippedJobs("other causes, which the report has", others)]


def _groups(rows: Sequence[JobEvent]) -> list[SkippedJobs]:
    alike: dict[str, list[JobEvent]] = {}
    for row in rows:
        alike.setdefault(_why(row), []).append(row)
    # A cause that is stored has lost its numbers.
    groups = [
        SkippedJobs(cut_end(own[0].cause if why == value_of(own[0].cause) else why, _LONGEST), own)
        for why, own in alike.items()
    ]
    return sorted(groups, key=lambda group: (not group.rows[0].obstacle, -len(group.rows)))


def _why(row: JobEvent) -> str:
    if row.obstacle:
        return row.obstacle.partition(": ")[0]
    if row.is_excused:
        return _EXCUSED
    return row.failures[0] if row.failures else value_of(row.cause)


def of_registries(results: Sequence[Result], rows: Sequence[JobEvent]) -> Iterator[tuple[Failure, list[Result]]]:
    """Yield one failure for each registry that keeps jobs from being judged, with the results that it replaces."""
    for group in _groups([row for row in rows if row.obstacle]):
        names = {row.job for row in group.rows}
        own = [one for one in results if one.kind == JOB and one.subject in names and _is_skip(one)]
        if len(group.rows) == len(rows):
            own += [one for one in results if NONE_JUDGED in one.values]
        if own:
            sentence = f"{group.response}; {counted(len(names), 'job')} cannot be judged: {group.names}"
            remedy = group.rows[0].remedy
            shown = (replace(one, cause=sentence, remedy=remedy, is_loss=False, is_untested=True) for one in own)
            yield Failure(sentence, results=tuple(shown)), own


def of_other_causes(results: Sequence[Result], rows: Sequence[JobEvent]) -> Iterator[tuple[Failure, list[Result]]]:
    """Yield one failure for each cause that keeps many new or changed jobs from being judged, as `of_registries`."""
    untested = {one.subject: one for one in results if one.kind == JOB and one.is_untested}
    for group in _groups([row for row in rows if row.job in untested and not (row.obstacle or row.is_excused)]):
        if len(group.rows) >= _MANY:
            own = [untested[row.job] for row in group.rows]
            parts = [f"{len(own)} jobs are new or changed, and cannot be judged: {group.names} ({group.why})"]
            parts += [f"{row.job}: {row.cause}" for row in group.rows if row.cause != group.why]
            yield Failure("; ".join(parts), results=tuple(own), parts=tuple(parts) if parts[1:] else ()), own


def of_equal_jobs(results: Sequence[Result], rows: Sequence[JobEvent]) -> Iterator[tuple[Failure, list[Result]]]:
    """Yield one failure for each reason that several jobs fail with, such as a variable, as `of_registries`."""
    reasons = {row.job: row.reason for row in rows if row.failed and not row.has_crashed}
    alike: dict[tuple[str, str], list[Result]] = {}
    for one in results:
        if one.kind == JOB and not one.is_loss and (reason := reasons.get(one.subject)) and one.cause.endswith(reason):
            alike.setdefault((reason, one.remedy), []).append(one)
    for (reason, _), own in alike.items():
        if len(own) > 1:
            names = ", ".join(one.subject for one in own)
            yield Failure(f"{len(own)} jobs fail alike ({names}): {reason}", results=tuple(own)), own


def _is_skip(result: Result) -> bool:
    return all(value.startswith(NOT_JUDGED) for value in result.values)
