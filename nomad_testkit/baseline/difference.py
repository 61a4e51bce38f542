"""One fact that differs between two records: in words, as a result, and as an error."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from nomad_testkit.baseline.owners import NAME
from nomad_testkit.baseline.record import (
    CONFIGURATION,
    ERRORS,
    FINDINGS,
    REACH,
    ROLE,
    SUITES,
    THE_AMI,
    WARNINGS,
    Value,
    kind_of,
)
from nomad_testkit.baseline.sources.findings import finding_item, finding_value, rule_of
from nomad_testkit.baseline.sources.host import INHERITED
from nomad_testkit.baseline.units import with_unit
from nomad_testkit.baseline.wording import by_patterns, in_words
from nomad_testkit.errors import Cause, CheckFailed
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import FACT, FAILED, FINDING, LOSS_REMEDY, PASSED, Result

PROBLEMS = (ERRORS, WARNINGS, FINDINGS)
_MOST_ALIKE = 3
"""So many facts of one section that are gone or new get a line each; more share one."""


@dataclass(frozen=True)
class Difference:
    """One fact that differs; a value is None in the record that does not have it."""

    group: str
    section: str
    key: str
    old: Value
    new: Value
    is_loss: bool
    detail: str = ""
    """The log line or finding behind it, if the record has just been made."""
    items: Sequence[str] = field(default=(), compare=False)
    """The parts of a loss that are accepted one by one, if its values only sum them up."""
    hosts: Sequence[str] = ()
    """The hosts that have lost it, if others of the group have not."""
    sentence: str = field(default="", compare=False)
    """What has happened, without the place, if its key and values do not tell that well. No acceptance matches it."""

    @property
    def place(self) -> str:
        """Its hosts, or else its group."""
        return ", ".join(self.hosts) or self.group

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
        if self.sentence:
            return self.sentence
        if self.section == FINDINGS and self.old is None and self.detail:  # its key only repeats the finding
            return f"{FINDINGS}: {rule_of(self.key)} is new: {self.detail}"
        detail = f": {self.detail}" if self.detail else ""
        if self.section == REACH and (self.old, self.new) == (True, False):
            return f"{REACH}: {self.key} is gone{detail}"
        old, new = (with_unit(self.section, self.key, value) for value in (self.old, self.new))
        return f"{self.section}: {self.key} {self._change(old, _without_same(old, new))}{detail}"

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
            cause=f"{_at(self.place)}{self}",
            remedy=LOSS_REMEDY if self.is_loss else "",
            values=tuple(self.items or self._items()),
            sentences=(f"{value}, on some hosts" if self.hosts else value,),
            hosts=tuple(self.hosts) or (self.group,),
            is_loss=self.is_loss,
            differences=(asdict(self),),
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


def _without_same(old: str, new: str) -> str:
    """Shorten the new version of a block to the attributes that differ, if it has the same ones.

    >>> _without_same("{name=a b port=0 self=true}", "{name=a b port=1025 self=true}")
    '{... port=1025}'
    """
    if not all(re.fullmatch(r"\{[^{}]*\}", text) for text in (old, new)):
        return new
    before, now = (re.split(r" (?=\w+=)", text[1:-1]) for text in (old, new))
    differing = [one for one in now if one not in before]
    has_same_names = [one.partition("=")[0] for one in before] == [one.partition("=")[0] for one in now]
    return f"{{... {' '.join(differing)}}}" if has_same_names and 0 < len(differing) < len(now) else new


def _at(place: str) -> str:
    if place == SUITES:  # these facts belong to no host
        return ""
    return f"in {place}, " if place.startswith((CONFIGURATION, THE_AMI)) else f"on {place}, "


def lines(differences: Sequence[Difference]) -> list[str]:
    """Describe differences, as `by_line` groups them."""
    return list(by_line(differences))


def by_line(differences: Sequence[Difference]) -> dict[str, list[Difference]]:
    """Group differences. Groups with the same one share its line, and so do many alike facts of a section."""
    groups: dict[str, list[str]] = {}
    first: dict[str, Difference] = {}
    for one in differences:
        name = f"{one.section}: {one.key} {one.change}"
        groups.setdefault(name, []).append(one.place)
        first.setdefault(name, one)
    alike: dict[tuple[str, str, str], list[Difference]] = {}
    for name, one in first.items():
        shares = one.change in ("is new", "is gone") and kind_of(one.section) not in PROBLEMS
        alike.setdefault(
            (", ".join(dict.fromkeys(groups[name])), one.section, one.change if shares else name), []
        ).append(one)
    found: dict[str, list[Difference]] = {}
    for (hosts, section, change), some in alike.items():
        if len(some) <= _MOST_ALIKE:
            found |= {f"{_at(hosts)}{one}": [one] for one in some}
        else:
            examples = ", ".join(one.key for one in some[:_MOST_ALIKE])
            found[f"{_at(hosts)}{section}: {len(some)} are {change.removeprefix('is ')}, such as {examples}"] = some
    return found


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
