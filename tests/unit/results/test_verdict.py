"""Properties of the verdict on seeded nights, and its rules one by one."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import date, timedelta
from random import Random

import pytest

from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.result import (
    CHECK,
    DEFECT,
    FACT,
    FAILED,
    FINDING,
    JOB,
    NOT_JUDGED,
    PASSED,
    TEST,
    WARNED,
    Outcome,
    Result,
)
from nomad_testkit.results.values import located, places_of
from nomad_testkit.results.verdict import Verdict, judge, remembered

TODAY = date(2030, 1, 2)
WORSE: dict[Outcome, list[Outcome]] = {
    PASSED: [WARNED, NOT_JUDGED, FAILED],
    WARNED: [NOT_JUDGED, FAILED],
    NOT_JUDGED: [FAILED],
    FAILED: [],
}


@dataclass(frozen=True)
class Night:
    seed: int
    planned: list[str]
    tonight: list[Result]
    earlier: list[Result]
    acceptances: list[Accepted]

    def verdict(self) -> Verdict:
        return judge(self.planned, self.tonight, self.earlier, self.acceptances, TODAY)


def accept(results: Sequence[Result]) -> list[Accepted]:
    return [Accepted(one.id, one.values, "known") for one in results]


def random_results(random: Random) -> list[Result]:
    """Return three tests, and some parts that they share."""
    outcomes: list[Outcome] = [PASSED, WARNED, NOT_JUDGED, FAILED]
    pool = [
        Result(kind, name, random.choices(outcomes, [12, 1, 2, 2])[0], values=(random.choice("xy"),))
        for kind in (CHECK, JOB, FINDING, FACT)
        for name in "ab"
    ]
    results = []
    for name in "abc":
        parts = random.sample(pool, 3)
        outcome = random.choices(outcomes, [8, 0, 1, 0])[0]
        if any(one.outcome == FAILED for one in parts):
            outcome = FAILED
        follows = tuple(one.id for one in parts if one.outcome == outcome)
        results += [*parts, Result(TEST, name, outcome, parts=tuple(one.id for one in parts), follows=follows)]
    return results


def random_night(seed: int) -> Night:
    random = Random(seed)
    night = Night(seed, list("abc"), random_results(random), remembered(random_results(random)), [])
    return replace(night, acceptances=accept([one for one in night.verdict().failures if random.random() < 0.6]))


@pytest.fixture(scope="module")
def seeded_nights() -> list[Night]:
    made = [random_night(seed) for seed in range(150)]
    assert 30 < sum(night.verdict().is_releasable for night in made) < 120
    return made


def test_removing_a_result_never_makes_a_night_releasable(seeded_nights: list[Night]) -> None:
    for night in seeded_nights:
        for gone in night.tonight:
            rest = [one for one in night.tonight if one is not gone]
            assert not replace(night, tonight=rest).verdict().is_releasable, night.seed


def test_a_worse_result_never_makes_a_night_releasable(seeded_nights: list[Night]) -> None:
    for night in (night for night in seeded_nights if not night.verdict().is_releasable):
        for chosen in night.tonight:
            for outcome in WORSE[chosen.outcome]:
                worse = [replace(one, outcome=outcome) if one is chosen else one for one in night.tonight]
                assert not replace(night, tonight=worse).verdict().is_releasable, night.seed


def test_one_night_reports_all_that_has_to_be_accepted(seeded_nights: list[Night]) -> None:
    for night in seeded_nights:
        more = [*night.acceptances, *accept(night.verdict().failures)]
        assert replace(night, acceptances=more).verdict().is_releasable, night.seed


def test_each_acceptance_is_needed_with_its_subject_value_and_date(seeded_nights: list[Night]) -> None:
    for night in seeded_nights:
        for chosen in night.acceptances:
            others = [one for one in night.acceptances if one is not chosen]
            expired = replace(chosen, until=TODAY - timedelta(1))
            for instead in (replace(chosen, id="job-0"), replace(chosen, values=("z",)), expired):
                verdict = replace(night, acceptances=[*others, instead]).verdict()
                assert chosen.id in {one.id for one in verdict.failures}, night.seed
                assert [*verdict.spent, *verdict.expired] == [instead], night.seed


def test_order_wording_and_repetition_change_no_failure(seeded_nights: list[Night]) -> None:
    for night in seeded_nights:
        other = [replace(one, cause="other words", hosts=("web-7",)) for one in reversed(night.tonight * 2)]
        first, second = (
            sorted(one.id for one in each.verdict().failures) for each in (night, replace(night, tonight=other))
        )
        assert first == second == sorted(set(first)), night.seed


def test_a_releasable_night_can_follow_itself(seeded_nights: list[Night]) -> None:
    for night in (night for night in seeded_nights if night.verdict().is_releasable):
        assert replace(night, earlier=list(night.verdict().remembered)).verdict().is_releasable, night.seed


@pytest.mark.parametrize(
    ("kind", "before", "now", "is_loss"),
    [
        *((kind, PASSED, NOT_JUDGED, True) for kind in (TEST, JOB, CHECK)),
        (JOB, FAILED, NOT_JUDGED, True),
        (JOB, NOT_JUDGED, NOT_JUDGED, False),
        (JOB, PASSED, None, True),
        (TEST, PASSED, None, True),
        (JOB, FAILED, None, False),
        (CHECK, PASSED, None, False),
    ],
)
def test_what_is_no_longer_judged_is_a_loss(kind: str, before: Outcome, now: Outcome | None, is_loss: bool) -> None:
    tonight = [Result(kind, "a", now)] if now else []
    assert judge([], tonight, remembered([Result(kind, "a", before)]), [], TODAY).passed != is_loss


def test_a_fatal_failure_cannot_be_accepted_and_is_the_only_one() -> None:
    fatal = Result(DEFECT, "no cluster", FAILED, values=("x",), is_fatal=True)
    assert judge([], [fatal], [Result(JOB, "api", PASSED)], [*accept([fatal])], TODAY).failures == [fatal]


def test_an_acceptance_applies_on_its_last_day_and_only_to_its_group() -> None:
    def failure(group: str, *hosts: str) -> Result:
        places = places_of({"nomad_clients": [group], "nomad_servers": ["servers"]})
        return located(Result(FACT, "units: a", FAILED, values=("is gone",), hosts=hosts), places)

    accepted = [replace(accept([failure("web", "web")])[0], until=TODAY)]
    assert judge([], [failure("renamed", "renamed")], [], accepted, TODAY).passed
    assert not judge([], [failure("web", "web", "servers")], [], accepted, TODAY).passed


def test_ids_stay_as_users_have_them() -> None:
    assert Result(JOB, "worker", PASSED).id == "job-87eba76e"


@pytest.mark.parametrize(("before", "now", "is_loss"), [("++", "+-", True), ("+-", "+-", False), ("+-", "--", True)])
def test_a_check_that_is_made_on_fewer_hosts_is_a_loss(before: str, now: str, is_loss: bool) -> None:
    old, new = (
        [Result(CHECK, "reload", PASSED if host == "+" else NOT_JUDGED) for host in hosts] for hosts in (before, now)
    )
    assert judge([], new, remembered(old), [], TODAY).passed != is_loss
