"""The resources in a plan's JSON: https://developer.hashicorp.com/terraform/internals/json-format."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

UNKNOWN = object()
"""A value that is known only after the apply."""
_INDEX = re.compile(r'\[(\d+|"(\\.|[^"\\])*")\]')


@dataclass(frozen=True, eq=False)
class Planned:
    """One instance of a resource, or of a data source that is read during the apply."""

    address: str
    type: str
    is_managed: bool
    change: Mapping[str, Any] = field(repr=False)

    @classmethod
    def every(cls, plan: Mapping[str, Any]) -> list[Planned]:
        """List those of a plan that exist after its apply."""
        return [
            cls(one["address"], one["type"], one["mode"] == "managed", one["change"])
            for one in plan.get("resource_changes", ())
            if one["change"].get("after") is not None
        ]

    @property
    def block(self) -> str:
        """Its address without any index."""
        return without_indices(self.address)

    @property
    def after(self) -> Mapping[str, Any]:
        """Its known attributes after the apply."""
        return self.change.get("after") or {}

    @property
    def is_imported(self) -> bool:
        """Whether an `import` block adopts it."""
        return "importing" in self.change

    def keeps(self, attribute: str) -> bool:
        """Return whether an earlier apply of the run has already given it this attribute's value."""
        before = self.change.get("before")
        same = bool(before) and not self.is_imported and (before or {}).get(attribute) == self.after.get(attribute)
        return same and UNKNOWN not in self.values(attribute)

    def values(self, path: str) -> list[Any]:
        """List the non-empty values at a path such as ``vpc.vpc_id``, over all items of lists; some may be UNKNOWN."""
        return list(_values(self.after, self.change.get("after_unknown"), path.split(".")))

    def is_sensitive(self, attribute: str) -> bool:
        """Return whether any part of an attribute is marked as sensitive."""
        marks = self.change.get("after_sensitive")
        return marks is True or "True" in str((marks or {}).get(attribute))


def without_indices(address: str) -> str:
    """Return the address of the block that an instance belongs to."""
    return _INDEX.sub("", address)


def _values(value: Any, unknown: Any, path: list[str]) -> Iterator[Any]:
    if unknown is True:
        yield UNKNOWN
    elif isinstance(value, list):
        marks = unknown if isinstance(unknown, list) else []
        for number, item in enumerate(value):
            yield from _values(item, marks[number] if number < len(marks) else None, path)
    elif path and isinstance(value, dict):
        yield from _values(value.get(path[0]), unknown.get(path[0]) if unknown else None, path[1:])
    elif value and not path:
        yield value


def strings_in(value: Any) -> Iterator[str]:
    """Yield every string in a part of a plan, without the keys of its maps."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from strings_in(item)
