"""The one matcher for accepted failures, waivers and --accept-losses."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from itertools import chain
from pathlib import Path

from nomad_testkit.results.coverage import Item
from nomad_testkit.results.result import NOT_JUDGED, OF_THE_PLAN, ONCE, PASSED, Result, id_of

_DESTRUCTION = re.compile(r"\bis (destroyed|replaced)\b")


@dataclass(frozen=True)
class Accepted:
    """Values of one subject that do not fail."""

    id: str | None
    """That of the subject; None for every loss."""
    values: tuple[str, ...] | None
    """None for every value."""
    reason: str
    until: date | None = None
    """The last day on which it applies."""
    subject: str = ""
    example: str = ""
    """The name of the further example that it is for; empty for the first."""
    is_inherited: bool = False
    """Whether it stands for a failure of a review's base, and is in no file."""
    file: Path | None = field(default=None, compare=False)
    """The file that it was read from."""
    once: str = ""
    """Tells an accepted destruction from an earlier one of the same address."""
    recurring: bool = False
    """Whether an accepted destruction holds for every starting point."""
    may_have_sentences: bool = field(default=False, compare=False)
    """Whether it is of nomad-accepted.toml, where release 0.7 has stored a result's `sentences` as its values."""

    @property
    def is_of_destruction(self) -> bool:
        """Whether it holds for only one starting point, unless recurring. An entry of release 0.7 has no `once`."""
        return self.subject.startswith(OF_THE_PLAN) and any(map(_DESTRUCTION.search, self.values or ()))

    @property
    def receipt(self) -> Result:
        """What a version remembers of an accepted destruction. It is short, since the tags of an AMI hold it."""
        return Result(ONCE, id_of(ONCE, f"{self.id} {self.once or self.values}").partition("-")[2], PASSED)

    def is_expired(self, today: date) -> bool:
        """Return whether its last day has passed."""
        return self.until is not None and self.until < today

    def covers(self, result: Result, value: str, today: date) -> bool:
        """Return whether it accepts exactly this value of a result."""
        if result.is_fatal or self.is_expired(today):
            return False
        if self.id is None:
            return result.is_loss
        return self.id == result.id and (self.values is None or value in self.values)


EVERY_LOSS = Accepted(None, None, "--accept-losses")
EVERY_LOSS_WARNING = "--accept-losses also accepts unintended regressions; prefer `nomad-testkit accept`"


def inherited(failures: Mapping[str, Sequence[str]]) -> list[Accepted]:
    """Return an acceptance for each failure of a review's base, given its values by its id."""
    return [Accepted(id, tuple(values), "the base has it too", is_inherited=True) for id, values in failures.items()]


def receipts_in(remembered: Iterable[Result]) -> list[str]:
    """List the receipts of the accepted destructions that a version has had."""
    return [one.subject for one in remembered if one.kind == ONCE]


def unspent(acceptances: Iterable[Accepted], receipts: Iterable[str]) -> list[Accepted]:
    """Leave out the accepted destructions that the starting point had already, by their receipts."""
    spent = set(receipts)
    return [one for one in acceptances if one.recurring or not (one.is_of_destruction and one.receipt.subject in spent)]


class Matcher:
    """The acceptances that apply on one day, indexed by their items."""

    def __init__(self, acceptances: Iterable[Accepted], today: date) -> None:
        self._today = today
        self._blanket: list[Accepted] = []
        self._by_value: dict[tuple[str | None, str], list[Accepted]] = {}
        self._by_shape: dict[tuple[str | None, str], list[Item]] = {}
        for one in acceptances:
            if one.values is None:
                self._blanket.append(one)
            elif not one.is_expired(today):
                for item in map(Item, one.values):
                    self._by_value.setdefault((one.id, item.value), []).append(one)
                    self._by_shape.setdefault((one.id, item.shape), []).append(item)

    def accepting(self, result: Result) -> list[Accepted]:
        """Return the acceptances that together cover all values of a result; none if a value is left."""
        whole = [found for found in self._matches(result) if all(found)]
        return list(dict.fromkeys(one for found in whole for some in found for one in some))

    def used_by(self, result: Result) -> list[Accepted]:
        """Return the acceptances that cover any value of a result."""
        return [one for found in self._matches(result) for some in found for one in some]

    def _matches(self, result: Result) -> Iterator[list[list[Accepted]]]:
        """Yield the acceptances of each item, the base's for a new group, and those of each sentence of release 0.7."""
        if result.is_fatal:
            return
        yield [self._covering(result, Item(value)) for value in result.values]
        if result.values and all(value.startswith(f"{NOT_JUDGED}: ") for value in result.values):
            yield [self._covering(result, Item(NOT_JUDGED))]  # up to 0.10, the entry of a skipped job had no reason
        yield [self._inherited(result, Item(value)) for value in result.values_on_base]
        if not result.needs_items:
            yield [self._with_value(result, sentence) for sentence in result.sentences]

    def _inherited(self, result: Result, item: Item) -> list[Accepted]:
        """A new group is not to blame for what all its peers in the base have. A file's entry covers no other group."""
        found = self._covering(result, item)
        return found if all(one.is_inherited for one in found) else []

    def _with_value(self, result: Result, sentence: str) -> list[Accepted]:
        return [one for one in self._by_value.get((result.id, sentence), []) if one.may_have_sentences]

    def _covering(self, result: Result, item: Item) -> list[Accepted]:
        id, items = result.id, [item]
        if (id, item.value) not in self._by_value:
            items = self._items_covering(id, item)
        found = [one for other in items for one in self._by_value[id, other.value]]
        return found + [one for one in self._blanket if one.covers(result, item.value, self._today)]

    def _items_covering(self, id: str, item: Item, used: Sequence[Item] = ()) -> list[Item]:
        """An accepted narrowing counts only if what it has kept is still there, or its loss is accepted too."""
        alike = self._by_shape.get((id, item.shape), [])
        for one in alike:
            if one.kept and one not in used and item.covered_by([one]):
                further = [self._items_covering(id, loss, [*used, one]) for loss in item.lost_beyond(one)]
                if all(further):
                    return [one, *chain.from_iterable(further)]
        return item.covered_by([one for one in alike if not one.kept])


def accepting(result: Result, acceptances: Sequence[Accepted], today: date) -> list[Accepted]:
    """Match a single result, as `Matcher.accepting` does."""
    ids = (result.id, None)
    return Matcher((one for one in acceptances if one.id in ids), today).accepting(result)


def accept_command(results: Sequence[Result]) -> str:
    """Return the command that accepts some failures; empty if one of them cannot be accepted."""
    if not results or any(one.is_fatal or not one.values for one in results):
        return ""
    return f"nomad-testkit accept {' '.join(dict.fromkeys(one.id for one in results))} --reason TEXT"


def utc_today() -> date:
    """Return the day by which acceptances expire."""
    return datetime.now(UTC).date()
