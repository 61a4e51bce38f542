"""One fact that differs between two records: in words, as a result, and as an error."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Any, NamedTuple

from nomad_testkit.baseline.changed_fact import ChangedFact
from nomad_testkit.baseline.owners import NAME
from nomad_testkit.baseline.record import (
    ERRORS,
    FINDINGS,
    ROLE,
    WARNINGS,
    kind_of,
)
from nomad_testkit.baseline.sentences import sentence_of, with_places
from nomad_testkit.baseline.sources.findings import finding_item, finding_value, rule_of
from nomad_testkit.baseline.sources.host import INHERITED
from nomad_testkit.baseline.wording import by_patterns, in_words
from nomad_testkit.errors import Cause, CheckFailed
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import FACT, FAILED, FINDING, LOSS_REMEDY, PASSED, Result
from nomad_testkit.words import in_a_row, short_list

PROBLEMS = (ERRORS, WARNINGS, FINDINGS)
_MOST_ALIKE = 3
"""So many facts of one section that have changed alike get a line each; more share one."""


@dataclass(frozen=True)
class Difference(ChangedFact):
    """A changed fact, as the verdict uses it."""

    @property
    def places(self) -> Sequence[str]:
        """Its hosts, or else its group, unless it is about that group itself."""
        if (self.section, self.key) == ("hosts", "the group"):
            return ()
        return self.hosts or (self.group,)

    @property
    def change(self) -> str:
        """What has happened to it, in the words that acceptances of release 0.7 match."""
        return self._change(in_words(self.old), in_words(self.new))

    def _change(self, old: str, new: str) -> str:
        if self.old is None:
            return "is new" if self.new is True else f"is new: {new}"
        if self.new is None:
            return "is gone" if self.old is True else f"is gone, was {old}"
        if self.old is True and self.new is True:
            return "has changed"
        return "has another value" if old == new else f"was {old}, is {new}"

    def __str__(self) -> str:
        return sentence_of(self)

    def cause(self) -> Cause:
        """Return it as the cause of a failure."""
        return Cause("loss", f"{self.section}: {self.key}", self.group, LOSS_REMEDY)

    def result(self) -> Result:
        """Return it as a result, which has failed if it is a loss."""
        kind, subject, value = FACT, f"{self.section}: {self.key}", self.change
        if self.section == FINDINGS:
            kind, subject = FINDING, rule_of(self.key)
            value = finding_value(self.key)
            if self.old is not None:
                value += f" {self.change}"
        elif self.section == "hosts" and self.new is None:  # the cluster no longer knows its place
            value = f"{self.group} {value}"
        elif self.section == ROLE:
            value = self._change_of_a_role()
        elif str(self.old).endswith(INHERITED):  # it depends on the machine
            value = f"is {in_words(self.new)}"
        return Result(
            kind,
            subject,
            FAILED if self.is_loss else PASSED,
            cause=with_places(str(self), self.places),
            remedy=LOSS_REMEDY if self.is_loss else "",
            values=tuple(self.items or self._items()),
            sentences=(f"{value}, on some hosts" if self.hosts else value,),
            hosts=tuple(self.hosts) or (self.group,),
            is_loss=self.is_loss,
            differences=(asdict(self),),
            about=tuple(self.about),
        )

    def _items(self) -> list[str]:
        """List what it has become, whatever it was: the last of several accepted changes then covers their sum."""
        if self.section == FINDINGS:
            return [finding_item(self.key, self.new)]
        state = "is gone" if self.new is None else f"is {in_words(self.new)}"
        if isinstance(self.old, list):
            now = self.new if isinstance(self.new, list) else []
            items = [f"has lost {one}" for one in self.old if one not in now]
            items += [f"has gained {one}" for one in now if one not in self.old]
            return items if items and now else [*items, state]
        if self.section == "hosts" and self.new is None:
            return [f"{self.group} {state}"]
        return ["is new" if self.old is None and self.new is True else state]

    def _change_of_a_role(self) -> str:
        """Leave out what acceptances of release 0.7 do not have, unless nothing else differs."""
        old, new = (_as_in_0_7(in_words(value)) for value in (self.old, self.new))
        return self.change if old == new else self._change(old, new)

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types."""
        described = {"group": self.group, "section": self.section, "key": self.key, "old": self.old, "new": self.new}
        return {**described, "id": self.result().id, "hosts": list(self.hosts), "detail": self.detail}


def _as_in_0_7(allowed: str) -> str:
    """Mask the resources and conditions of a permission as that release did.

    >>> _as_in_0_7("allowed on key/<id of aws_kms_key.a>, key/<id of aws_kms_key.b>, * if aws:SourceIp is 10.0.0.0")
    'allowed on key/<id>, * if aws:SourceIp is 10.0.0.0'
    """
    pieces = re.split(r"( is \d+\.\d+\.\d+\.\d+)", allowed)  # the first address of a block
    pieces[::2] = map(by_patterns, pieces[::2])
    verb, separator, resources = "".join(pieces).replace(f"<{NAME}>", "<id>").partition(" on ")
    return verb + separator + ", ".join(dict.fromkeys(resources.split(", ")))


def lines(differences: Sequence[Difference]) -> list[str]:
    """Describe differences, as `by_line` groups them."""
    return list(by_line(differences))


def by_line(differences: Sequence[Difference]) -> dict[str, list[Difference]]:
    """Return the differences of each statement, by its sentence with its places."""
    found: dict[str, list[Difference]] = {}
    for one in statements(differences):
        found.setdefault(with_places(one.sentence, one.places), []).extend(one.differences)
    return found


class Statement(NamedTuple):
    """One sentence for some differences."""

    sentence: str
    places: Sequence[str]
    differences: Sequence[Difference]
    """Those of the first place."""


def statements(differences: Sequence[Difference]) -> Iterator[Statement]:
    """Group differences. Groups with the same one share a sentence, and so do alike facts of a section."""
    same: dict[tuple[str, str, str], list[Difference]] = {}
    for one in differences:
        # A log line or a finding has the name of its host.
        text = one.change if kind_of(one.section) in PROBLEMS else str(one)
        same.setdefault((one.section, one.key, text), []).append(one)
    alike: dict[tuple[tuple[str, ...], str, str], list[Difference]] = {}
    for first, *others in same.values():
        places = tuple(dict.fromkeys(place for one in (first, *others) for place in one.places))
        alike.setdefault((places, first.section, _with_key(first, "")), []).append(first)
    for (places, section, _), some in alike.items():
        first, keys = some[0], [one.key for one in some]
        if section == ROLE:  # a statement of a policy often has several actions
            actions = in_a_row(keys) if len(keys) <= _MOST_ALIKE else short_list(keys, _MOST_ALIKE)
            yield Statement(_with_key(first, actions), places, some)
        elif len(some) > _MOST_ALIKE and first.key in str(first):
            yield Statement(f"{first} (likewise {short_list(keys[1:], _MOST_ALIKE - 1)})", places, some)
        else:
            yield from (Statement(str(one), places, [one]) for one in some)


def _with_key(one: Difference, text: str) -> str:
    """Return its sentence with another text in place of its key."""
    return re.sub(rf"(?<!\S){re.escape(one.key)}(?![\w.*])", lambda _: text, str(one))


def require_no_loss(losses: Sequence[Difference], since: str) -> None:
    """Raise CheckFailed with each loss; `since` names the earlier record."""
    __tracebackhide__ = True
    if not losses:
        return
    first, *others = lines(losses)
    more = f" (and {len(others)} more)" if others else ""
    message = [f"lost since {since}: {first}{more}", *(f"- {line}" for line in others), f"remedy: {LOSS_REMEDY}"]
    error = CheckFailed("\n".join(message)).with_causes([loss.cause() for loss in losses])
    raise with_results(error, [loss.result() for loss in losses])
