"""Delta debugging over a function that stands for the trials."""

import random
from collections.abc import Callable, Hashable

import pytest

from nomad_testkit.nightly.culprit.search import End, Found, OutOfTimeError, Shown, search

FAILS: Shown = frozenset(["cause"])
PASSES: Shown = frozenset()
EVEN = dict.fromkeys(range(100), 1.0)


class World:
    """Changes, and how a version with some of them behaves."""

    def __init__(
        self, behaves: Callable[[frozenset[int]], Shown], weights: dict[int, float] = EVEN, most: int = 200
    ) -> None:
        self.behaves, self.weights, self.most = behaves, weights, most
        self.tried: list[frozenset[int]] = []

    def trial(self, present: frozenset[int]) -> Shown:
        if len(self.tried) == self.most:
            raise OutOfTimeError
        self.tried.append(present)
        return self.behaves(present)

    def searched(self, *causes: Hashable) -> Found[int]:
        every = frozenset(self.weights)
        return search(self.weights, frozenset(causes or ["cause"]), self.trial, lambda some: self.trial(every - some))


def failing_with(*sets: set[int]) -> Callable[[frozenset[int]], Shown]:
    return lambda present: FAILS if any(one <= present for one in sets) else PASSES


def test_one_among_a_hundred_takes_ten_trials_at_most() -> None:
    for culprit in EVEN:
        world = World(failing_with({culprit}))
        assert world.searched() == Found(End.SOLVED, ((culprit,),))
        assert len(world.tried) <= 10
        assert {frozenset([culprit]), frozenset(EVEN) - {culprit}} <= set(world.tried)


def test_a_likely_culprit_takes_only_its_proof() -> None:
    world = World(failing_with({0}), EVEN | {0: 150.0})
    assert (world.searched().proven, len(world.tried)) == (((0,),), 2)


@pytest.mark.parametrize("together", [{3, 97}, {0, 1}, {10, 50, 51, 99}])
def test_changes_that_fail_only_together_are_one_set(together: set[int]) -> None:
    assert World(failing_with(together)).searched() == Found(End.SOLVED, (tuple(sorted(together)),))


def test_independent_culprits_are_all_found() -> None:
    assert World(failing_with({7}, {40, 60}, {80})).searched() == Found(End.SOLVED, ((7,), (40, 60), (80,)))


def test_a_set_is_not_proven_while_the_failure_stays_without_it() -> None:
    found = World(failing_with({0}, {80}), EVEN | {0: 150.0}, most=4).searched()
    assert (found.end, found.proven, found.sufficient, 80 in found.suspects) == (End.OUT_OF_TIME, (), ((0,),), True)


def test_a_culprit_is_proven_once_its_own_cause_is_gone() -> None:
    def behaves(present: frozenset[int]) -> Shown:
        return frozenset(present & {0, 80})

    assert World(behaves).searched(0, 80) == Found(End.SOLVED, ((0,), (80,)))
    assert World(behaves, EVEN | {0: 150.0}, most=3).searched(0, 80).proven == ((0,),)


def test_another_failure_is_not_the_same() -> None:
    world = World(lambda present: frozenset({5: "other", 50: "cause"}[one] for one in present & {5, 50}))
    assert world.searched() == Found(End.SOLVED, ((50,),))


@pytest.mark.parametrize("pair", [{10, 90}, {10, 30}, {60, 90}])
def test_two_changes_that_need_each_other_are_not_blamed(pair: set[int]) -> None:
    world = World(lambda present: None if len(present & pair) == 1 else failing_with({50})(present))
    assert world.searched() == Found(End.SOLVED, ((50,),))


def test_an_unresolved_trial_proves_nothing() -> None:
    world = World(lambda present: None if len(present) == 99 else failing_with({50})(present))
    assert world.searched() == Found(End.UNRESOLVED, sufficient=((50,),))


@pytest.mark.parametrize("weights", [EVEN, {}])
def test_a_failure_that_no_mix_shows_is_unexplained(weights: dict[int, float]) -> None:
    world = World(failing_with(), weights)
    assert (world.searched(), len(world.tried) <= 8) == (Found(End.UNEXPLAINED), True)


@pytest.mark.parametrize(("most", "left"), [(0, 100), (1, 50), (2, 25), (4, 7)])
def test_the_suspects_remain_when_the_time_ends(most: int, left: int) -> None:
    found = World(failing_with({70}), most=most).searched()
    assert (found.end, found.proven, len(found.suspects), 70 in found.suspects) == (End.OUT_OF_TIME, (), left, True)


def test_whatever_is_proven_has_both_trials() -> None:
    for seed in range(200):
        chance = random.Random(seed)
        behaves = failing_with(*({*chance.sample(range(30), chance.randint(1, 3))} for _ in range(2)))
        world = World(
            lambda present, seed=seed, behaves=behaves: None if hash((seed, present)) % 7 == 0 else behaves(present),  # type: ignore[misc]
            {change: chance.random() for change in range(30)},
        )
        found = world.searched()
        assert all(world.behaves(frozenset(one)) == FAILS for one in (*found.proven, *found.sufficient))
        if found.end is End.SOLVED:
            assert world.behaves(frozenset(range(30)).difference(*found.proven)) == PASSES
