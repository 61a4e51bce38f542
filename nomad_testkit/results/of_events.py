"""The results of checks, actions and jobs, from their events."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from nomad_testkit.events import CheckEvent, JobEvent
from nomad_testkit.results.items import items_of_clauses
from nomad_testkit.results.result import CHECK, FAILED, JOB, NOT_JUDGED, PASSED, Outcome, Result, id_of
from nomad_testkit.results.values import value_of

_OUTCOMES: Mapping[str, Outcome] = {"works": PASSED, "fails": FAILED, "not judged": NOT_JUDGED}


def of_check(event: CheckEvent) -> list[Result]:
    """Return the result of a check or an action. A failed one has none: its error does, unless a test expects it."""
    subject = value_of(event.subject or event.name)
    if not event.looked_at:
        return [Result(CHECK, subject, NOT_JUDGED, f"{event.name} {event.why_not}")]
    return [Result(CHECK, subject, PASSED)] if event.held else []


def of_job(event: JobEvent) -> list[Result]:
    """Return the result of a job, or of its way through a change."""
    when = f"after the {event.change}" if event.change else "on this cluster"
    if event.failed:
        failures = event.failures or [value_of(event.cause)]
        items = [item for failure in failures for item in _items(failure, event.cause)]
        # Even a count of 1 is written, or the item would pass for a sentence of release 0.7, which covers any.
        values = tuple(f"{when}: {item} (count <{event.extent} +0%>)" for item in items)
        sentences = tuple(f"{when}: {failure}" for failure in failures)
        cause = _sentence(event, "crashes" if event.has_crashed else "fails")
        details = "" if event.cause in cause else event.cause
        return [Result(JOB, event.job, FAILED, cause, event.remedy, values, details=details, sentences=sentences)]
    outcome = _OUTCOMES[event.after]
    cause = "" if outcome == PASSED else event.cause
    verb = "now crashes" if event.has_crashed else "no longer works here"
    regression = _sentence(event, verb) if event.reason else ""
    if not event.change:
        result = Result(JOB, event.job, outcome, cause, as_regression=regression)
        return [_with_obstacle(result, event) if outcome == NOT_JUDGED else result]
    # A rollout begins on the old AMI, on which tonight's job need not work.
    has_no_start = event.change == "rollout" and event.before != "works"
    if has_no_start or event.runs_only_once or not event.file:
        return []
    return [
        Result(
            CHECK,
            f"the job {event.job} {when}",
            outcome,
            cause,
            follows=(id_of(JOB, event.job),),
            as_regression=regression,
        )
    ]


def failures_on_base(events: Iterable[JobEvent]) -> dict[str, Sequence[str]]:
    """Return the values of each failure that a review has seen in the base's version of a job, by its id."""
    return {id_of(JOB, event.job): event.failures_on_base for event in events if event.failures_on_base}


def _with_obstacle(result: Result, event: JobEvent) -> Result:
    """Add why a job is not judged, so that an acceptance covers no other reason, and no other failure."""
    if event.is_excused:
        return replace(result, values=tuple(f"{NOT_JUDGED}, and fails: {failure}" for failure in event.failures))
    obstacles = event.failures or [value_of(event.cause)]
    return replace(result, values=tuple(f"{NOT_JUDGED}: {why}" for why in obstacles))


def _sentence(event: JobEvent, verb: str) -> str:
    when = f" after the {event.change}" if event.change and event.failed else ""
    return f"job {event.job} {verb}{when}: {event.reason or event.cause}"


def _items(failure: str, cause: str) -> tuple[str, ...]:
    """Give a job's failure the numbers and hosts that its cause has."""
    parts = [part for clause in cause.split("; ") for part in {clause, clause.partition(": ")[0]}]
    return items_of_clauses([part for part in parts if value_of(part) == failure]) or (failure,)
