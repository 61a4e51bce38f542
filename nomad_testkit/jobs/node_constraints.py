"""Evaluate a job's constraint on one value of a client as Nomad does, and find a value that meets it."""

import operator
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

EQUAL = ("=", "==", "is")
_ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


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
        """Return whether a value meets it; None is no value. Any value passes for a version, which Nomad judges."""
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
        if compare := _ORDERS.get(self.operator):
            with suppress(ValueError):
                return bool(compare(float(found), float(self.value)))
            return bool(compare(found, self.value))
        return True

    def example(self) -> str | None:
        """Return a value that meets it; None if none was found.

        >>> Constraint("${meta.zone}", "regexp", "^(eu|us)-.*$").example()
        'eu-'
        """
        candidates = [self.value]
        if self.operator == "set_contains_any":
            candidates = _items(self.value)
        elif self.operator == "regexp":
            first = re.sub(r"\|[^()]*|\.[*+]|\(\?[a-z:]\)?|[\^$()\\]", "", self.value)
            candidates = [first, f"{first}1"]
        elif self.operator in ("version", "semver"):
            candidates = re.findall(r"\d[\w.-]*", self.value)
        elif self.value.isdecimal():
            candidates += [str(int(self.value) + 1), "0"]
        return next((one for one in (*candidates, "1") if one and self.holds_for(one)), None)


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",")]
