"""The resources in a plan's JSON: https://developer.hashicorp.com/terraform/internals/json-format."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from nomad_testkit.hcl.nested import leaves
from nomad_testkit.hcl.syntax import unquoted

UNKNOWN = sentinel("UNKNOWN")
"""A value that is known only after the apply."""
_INDEX = re.compile(r'\[(\d+|"(\\.|[^"\\])*")\]')
_STEP = re.compile(rf"((?:data\.)?[\w-]+\.[\w-]+)(?:{_INDEX.pattern})?")


class Step(NamedTuple):
    """A module or the resource in an address."""

    kind: str
    labels: tuple[str, ...]
    address: str
    """The address up to here, without the key."""
    key: str | int | None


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

    @classmethod
    def already_read(cls, plan: Mapping[str, Any]) -> Iterator[Planned]:
        """Yield the data sources that were read for a plan."""
        modules = [plan.get("prior_state", {}).get("values", {}).get("root_module", {})]
        for module in modules:
            modules += module.get("child_modules", ())
            read = (one for one in module.get("resources", ()) if one["mode"] == "data")
            yield from (cls(one["address"], one["type"], False, {"after": one["values"]}) for one in read)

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

    @property
    def is_created(self) -> bool:
        """Whether the apply creates it, perhaps in place of another."""
        return "create" in self.change.get("actions", ())

    def knows(self, attribute: str) -> bool:
        """Return whether the plan has the whole value of an attribute."""
        return not has_mark((self.change.get("after_unknown") or {}).get(attribute))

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


def forgotten_by(plan: Mapping[str, Any]) -> set[str]:
    """Return the addresses in the state that a plan drops without destroying them."""
    dropped = [one for one in plan.get("resource_changes", ()) if "forget" in one["change"]["actions"]]
    return {one.get("previous_address") or one["address"] for one in dropped}


def without_indices(address: str) -> str:
    """Return the address of the block that an instance belongs to."""
    return _INDEX.sub("", address)


def address_steps(address: str) -> Iterator[Step]:
    """Split the address of an instance.

    >>> [(step.labels, step.key) for step in address_steps('module.pool["a.b"].data.aws_vpc.main[0]')]
    [(('pool',), 'a.b'), (('aws_vpc', 'main'), 0)]
    """
    for match in _STEP.finditer(address):
        first, *rest = match[1].split(".")
        kind, labels = (first, rest) if first in ("module", "data") else ("resource", [first, *rest])
        key = int(match[2]) if match[2] and match[2].isdigit() else match[2] and unquoted(match[2])
        yield Step(kind, tuple(labels), address[: match.end(1)], key)


def values_at(values: Mapping[str, Any], path: str) -> list[Any]:
    """List the non-empty values of a state's resource at a path, as `Planned.values` does."""
    return list(_values(values, None, path.split(".")))


def has_mark(marks: Any) -> bool:
    """Return whether a plan marks any part of a value, as in its ``after_unknown``."""
    return any(mark is True for mark in leaves(marks))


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
    return (leaf for leaf in leaves(value) if isinstance(leaf, str))
