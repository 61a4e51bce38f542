"""Evaluate a job's constraint on one value of a client as Nomad does, and find a value that meets it."""

import operator
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from nomad_testkit.downloads.source_images.lookup import regex_example

EQUAL = ("=", "==", "is")
_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_OF_VERSIONS = {**_ORDERS, "": operator.eq, "=": operator.eq, "!=": operator.ne}
_VERSION = r"v?(\d{1,18}(?:\.\d{1,18})*)"


@dataclass(frozen=True, slots=True)
class Constraint:
    """One constraint block."""

    attribute: str
    operator: str
    value: str

    @classmethod
    def parse(cls, block: Mapping[str, Any]) -> Constraint:
        """Read an entry of a parsed job's Constraints."""
        return cls(block.get("LTarget") or "", block.get("Operand") or "=", block.get("RTarget") or "")

    def __str__(self) -> str:
        return f"{self.attribute} {self.operator} {self.value}".strip()

    def holds_for(self, found: str | None) -> bool:
        """Return whether a value meets it; None is no value. What only Nomad can judge passes."""
        if self.operator in ("!=", "not"):
            return found != self.value
        if found is None or self.operator == "is_not_set":
            return found is None and self.operator == "is_not_set"
        if self.operator in EQUAL:
            return found == self.value
        if self.operator in ("set_contains", "set_contains_all"):
            return set(_items(self.value)) <= set(_items(found))
        if self.operator == "set_contains_any":
            return not set(_items(self.value)).isdisjoint(_items(found))
        if self.operator == "regexp":
            with suppress(re.error):  # Go's dialect has more
                return re.search(self.value, found) is not None
        if self.operator in ("version", "semver"):
            return all(_is_in_range(found, bound) for bound in _items(self.value))
        if compare := _ORDERS.get(self.operator):
            with suppress(ValueError):
                return bool(compare(float(found), float(self.value)))
            return bool(compare(found, self.value))
        return True

    def examples(self) -> list[str]:
        """List some values that meet it.

        >>> Constraint("${meta.zone}", "regexp", "^(eu|us)-[1-3]$").examples()
        ['eu-1']
        >>> Constraint("${meta.release}", "version", "> 1.2, < 1.3").examples()
        ['1.2.1']
        """
        candidates = [self.value]
        if self.operator == "set_contains_any":
            candidates = _items(self.value)
        elif self.operator == "regexp":
            first = regex_example(self.value)
            candidates = [first, f"{first}1"]
        elif self.operator in ("version", "semver"):
            bounds = re.findall(r"\d[\w.-]*", self.value)
            candidates = [*bounds, *(later for bound in bounds for later in _later_versions(bound)), "0.0.0"]
        elif self.operator in _ORDERS:
            with suppress(ValueError, OverflowError):
                candidates += [str(int(float(self.value)) + step) for step in (1, -1)]
            candidates += [f"{self.value}1", "0"]
        return [value for value in dict.fromkeys((*candidates, "1")) if value and self.holds_for(value)]


def _is_in_range(version: str, bound: str) -> bool:
    """Compare a version with one part of a constraint, such as ``~> 1.2``. A pre-release passes."""
    found, asked = (
        re.fullmatch(rf"{_VERSION}(\+.+)?", version),
        re.fullmatch(rf"(~>|[<>!]?=|[<>]|)\s*{_VERSION}", bound),
    )
    if not (found and asked):
        return re.match(_VERSION, version) is not None
    own, limit = _numbers(found[1]), _numbers(asked[2])
    fixed, length = len(limit) - 1, max(len(own), len(limit))
    own, limit = ([*numbers, *[0] * (length - len(numbers))] for numbers in (own, limit))
    if asked[1] == "~>":
        return own >= limit and own[:fixed] == limit[:fixed]
    return bool(_OF_VERSIONS[asked[1]](own, limit))


def _later_versions(version: str) -> list[str]:
    if not (found := re.match(_VERSION, version)):
        return []
    major, minor, patch = [*_numbers(found[1]), 0, 0][:3]
    return [f"{major}.{minor}.{patch + 1}", f"{major}.{minor + 1}.0"]


def _numbers(version: str) -> list[int]:
    return [int(number) for number in version.split(".")]


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",")]
