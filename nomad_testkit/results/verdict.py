"""Decide a night from its plan, its results, the last good night's, and the acceptances. Nothing here does I/O."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date

from nomad_testkit.results.acceptances import Accepted, Matcher, receipts_in, unspent
from nomad_testkit.results.coverage import wider_forms
from nomad_testkit.results.reasons import by_cause
from nomad_testkit.results.result import (
    CHECK,
    FAILED,
    JOB,
    LOSS_REMEDY,
    NOT_JUDGED,
    TEST,
    WARNED,
    Outcome,
    Result,
    id_of,
    merged,
    severity,
)

GONE = "gone"
_REMEMBERED = (TEST, JOB, CHECK)
_IN_PART: Outcome = WARNED
"""How a check is remembered that was made on some hosts, and left out on others."""
_EXPECTED_AGAIN = (TEST, JOB)
"""A test chooses its checks by what the cluster has, so a check is lost only if the test says that it left it out."""


@dataclass(frozen=True)
class Verdict:
    """What `judge` has decided."""

    results: Sequence[Result]
    """Tonight's, one for each id."""
    failures: Sequence[Result]
    """The failures and losses that are not accepted."""
    accepted: Sequence[tuple[Result, Sequence[Accepted]]]
    missing: Sequence[str]
    """The planned tests without a whole result."""
    excused: Sequence[Result]
    """What the last good night has judged, and this machine cannot."""
    spent: Sequence[Accepted]
    expired: Sequence[Accepted]
    remembered: Sequence[Result]
    """What a later night has to judge again, if this one becomes the last good one."""
    causes: Sequence[Result] = ()
    """`failures` as the outputs show them: an id is there once for each of its causes."""
    covered: Sequence[tuple[Result, Sequence[Accepted]]] = ()
    """`accepted` before it is merged."""
    cut_short: Sequence[str] = ()
    """The tests that stopped at an accepted or inherited failure. What they did not reach is not judged."""
    objections: Sequence[Result] = ()
    """`failures` before they are merged."""

    @property
    def passed(self) -> bool:
        """Whether nothing has failed or is lost, or all of that is accepted."""
        return not self.failures

    @property
    def inherited(self) -> list[Result]:
        """The failures that pass only because a review's base has them too."""
        return [result for result, acceptances in self.accepted if all(one.is_inherited for one in acceptances)]

    @property
    def is_releasable(self) -> bool:
        """Whether it has passed with all planned tests."""
        return self.passed and not self.missing


def judge(
    planned: Iterable[str],
    tonight: Sequence[Result],
    earlier: Sequence[Result],
    acceptances: Sequence[Accepted],
    today: date,
    edited: Collection[str] = (),
) -> Verdict:
    """Judge a night. `planned` are the subjects of its tests, and `earlier` is what the last good night remembered.

    `edited` are the names of the jobs that are new or changed.
    """
    results = {one.id: one for one in merged(tonight)}
    before = {one.id: one for one in earlier}
    missing = [subject for subject in planned if not _is_whole(results.get(id_of(TEST, subject)), results)]
    # In a part of a night, or without a cluster, the absence of a result says nothing.
    has_seen_all = not missing and not any(one.is_fatal for one in results.values())

    objections = [one for one in tonight if one.outcome == FAILED]
    unjudged = _less_judged(tonight, before)
    objections += [_no_longer_judged(one, before[one.id]) for one in unjudged if not one.excuse]
    skipped = _skipped_jobs(tonight, unjudged)
    objections += [one for one in skipped if one.subject in edited]
    if has_seen_all:
        objections += [_gone(one) for one in earlier if one.id not in results and _is_expected_again(one)]
    objections = _without_consequences(objections)

    # Before they are merged: a job may fail in one test, and not be judged in another.
    matcher = Matcher(unspent(acceptances, receipts_in(earlier)), today)
    judged = [(_as_failure(one), matcher.accepting(one)) for one in objections]
    with_spent = Matcher(acceptances, today)
    by_sentences = Matcher((replace(one, may_have_sentences=True) for one in acceptances if one.file), today)
    failures = [_with_hint(one, with_spent, by_sentences) for one, covering in judged if not covering]
    covered = [(one, covering) for one, covering in judged if covering]
    accepted = merged(one for one, _ in covered)
    excused = [one for one in unjudged if one.excuse]
    expired = [one for one in acceptances if one.is_expired(today)]
    used: dict[str, dict[Accepted, None]] = {}
    for objection in (*objections, *skipped):  # the next edit of a skipped job needs its acceptance again
        used.setdefault(objection.id, {}).update(dict.fromkeys(matcher.used_by(objection)))
    unused = [one for one in acceptances if one.id and not one.is_expired(today) and one not in used.get(one.id, ())]
    receipts = [one.receipt for one in acceptances if one.is_of_destruction]
    return Verdict(
        results=list(results.values()),
        failures=merged(failures),
        accepted=[(one, list(used[one.id])) for one in accepted],
        missing=missing,
        excused=excused,
        spent=[one for one in unused if not one.is_inherited] if has_seen_all else [],
        expired=expired,
        remembered=[*remembered(tonight), *(before[one.id] for one in excused), *receipts],
        causes=by_cause(failures),
        covered=covered,
        cut_short=_cut_short(tonight, [one for one, _ in covered]),
        objections=failures,
    )


def remembered(results: Sequence[Result]) -> list[Result]:
    """Return the tests, jobs and checks that were judged, without any text but their subjects."""
    unjudged = {one.id for one in results if one.outcome == NOT_JUDGED}
    judged = merged(one for one in results if one.kind in _REMEMBERED and one.outcome != NOT_JUDGED)
    return [Result(one.kind, one.subject, _IN_PART if one.id in unjudged else one.outcome) for one in judged]


def _less_judged(tonight: Sequence[Result], before: Mapping[str, Result]) -> list[Result]:
    """List what was judged everywhere and no longer is, and what was judged in part and now is nowhere."""
    judged = {one.id for one in tonight if one.outcome != NOT_JUDGED}
    unjudged = merged(one for one in tonight if one.outcome == NOT_JUDGED and one.id in before)
    return [one for one in unjudged if before[one.id].outcome != _IN_PART or one.id not in judged]


def _cut_short(tonight: Sequence[Result], accepted: Sequence[Result]) -> list[str]:
    stopped = {test for one in accepted if one.stops_test for test in one.tests}
    return list(dict.fromkeys(one.subject for one in tonight if one.kind == TEST and stopped.intersection(one.tests)))


def _is_whole(test: Result | None, results: Mapping[str, Result]) -> bool:
    return test is not None and all(part in results for part in test.parts)


def _is_expected_again(earlier: Result) -> bool:
    return earlier.kind in _EXPECTED_AGAIN and earlier.outcome != FAILED


def _no_longer_judged(result: Result, earlier: Result) -> Result:
    cause = f"{_named(result)} can no longer be tested: {result.cause}"
    if result.as_regression and earlier.outcome != FAILED:
        cause = result.as_regression
        result = replace(result, details=f"{result.cause}\n{result.details}".strip())
    values = result.values if result.kind == JOB and result.values else (NOT_JUDGED,)
    return replace(result, cause=cause, remedy=LOSS_REMEDY, values=values, sentences=(), is_loss=True)


def _skipped_jobs(tonight: Sequence[Result], regressions: Sequence[Result]) -> list[Result]:
    """Return the objection to each job that is not judged, and is no regression. It applies if the job is edited."""
    others = {one.id for one in regressions}
    jobs = merged(one for one in tonight if (one.kind, one.outcome) == (JOB, NOT_JUDGED) and one.id not in others)
    return [
        replace(
            one,
            cause=f"job {one.subject} is new or changed, and cannot be judged: {one.cause}",
            remedy="Provide what it needs, or accept that it is untested.",
            is_untested=True,
        )
        for one in jobs
    ]


def _gone(earlier: Result) -> Result:
    cause = f"{_named(earlier)} is no longer among the {earlier.kind}s that run"
    if earlier.outcome != NOT_JUDGED:  # a review need not have run it on the base
        cause += "; it passed before"
    return Result(
        earlier.kind, earlier.subject, NOT_JUDGED, cause, LOSS_REMEDY, (GONE,), follows=earlier.follows, is_loss=True
    )


def _named(result: Result) -> str:
    return result.subject if result.kind == CHECK else f"{result.kind} {result.subject}"


def _as_failure(objection: Result) -> Result:
    return replace(objection, outcome=FAILED)


def _without_consequences(objections: Sequence[Result]) -> list[Result]:
    """Leave out what only follows from another objection, such as the test that has met a defect."""
    worst = {one.id: severity(one) for one in merged(objections)}

    def is_explained(result: Result) -> bool:
        others = set(result.follows) - {result.id}
        return any(worst.get(other, 0) >= severity(result) for other in others)

    return [one for one in objections if not is_explained(one)]


def _with_hint(failure: Result, with_spent: Matcher, by_sentences: Matcher) -> Result:
    """Explain why an entry that seems to fit a failure does not cover it."""
    if with_spent.accepting(failure):
        hint = "Its acceptance was for an earlier starting point; accept it again if it is intended."
        hint += " If every night does this by design, add `recurring = true` to its entry."
    elif by_sentences.accepting(replace(failure, needs_items=False)):
        hint = "An entry in the form of release 0.7 does not cover it; delete that entry, and accept it again."
    elif any(map(by_sentences.accepting, _without_details(failure))):
        hint = "Its acceptance is missing the check's output or the group; delete that entry, and accept it again."
    else:
        return failure
    return replace(failure, remedy=f"{failure.remedy} {hint}".strip())


def _without_details(failure: Result) -> list[Result]:
    """List a failure in the forms that earlier releases have stored, and that said too little."""
    forms = zip(wider_forms(failure.values), wider_forms(failure.sentences), strict=True)
    return [replace(failure, values=values, sentences=sentences, values_on_base=()) for values, sentences in forms]
