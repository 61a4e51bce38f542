"""HCL's operators, and the functions that names, paths and counts are commonly made of.

Each raises LookupError, TypeError or ValueError where HCL reports an error.
"""

import json
import operator
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any


class SetValue(list[Any]):
    """The elements of a set. In a `for` expression each is its own key."""


class UnknownError(Exception):
    """A value cannot be computed here; only the program that runs the file can."""


def as_text(value: Any) -> str:
    """Convert a value as a template does."""
    if not isinstance(value, str | int | float):
        raise UnknownError
    return value if isinstance(value, str) else json.dumps(value)


def as_bool(value: Any) -> bool:
    """Convert a value as a condition does."""
    if value not in (True, False, "true", "false"):
        raise TypeError("expected a boolean")
    return value in (True, "true")


def as_number(value: Any) -> Any:
    """Convert a value as arithmetic does."""
    return json.loads(value) if isinstance(value, str) else value


def _of_numbers(function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *values: function(*map(as_number, values))


def _format(pattern: str, *values: Any) -> str:
    if re.search(r"%(?![-0-9]*[sdv])", pattern.replace("%%", "")):
        raise UnknownError
    verbs = re.findall(r"%[-0-9]*([sdv])", pattern.replace("%%", ""))
    arguments = (as_number(one) if verb == "d" else as_text(one) for verb, one in zip(verbs, values, strict=True))
    return pattern.replace("%v", "%s") % tuple(arguments)


def _replace(text: str, old: str, new: str) -> str:
    if re.fullmatch("/.+/", old):  # a pattern in Go's syntax
        raise UnknownError
    return text.replace(old, new)


def _distinct(items: list[Any]) -> list[Any]:
    return [item for number, item in enumerate(items) if item not in items[:number]]


def _set(items: list[Any]) -> SetValue:
    """A set of strings is in lexical order; that of others is not specified."""
    return SetValue(sorted(set(items)) if all(isinstance(item, str) for item in items) else _distinct(items))


def _flatten(items: list[Any]) -> Iterator[Any]:
    for item in items:
        yield from _flatten(item) if isinstance(item, list) else [item]


def _first(values: list[Any]) -> Any:
    return values[0]


def _lookup(items: Mapping[str, Any], key: Any, *default: Any) -> Any:
    return items[as_text(key)] if as_text(key) in items else default[0]


def _one(items: list[Any]) -> Any:
    (item,) = items or [None]
    return item


OPERATORS: Mapping[str, Callable[..., Any]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "&&": lambda left, right: as_bool(left) and as_bool(right),
    "||": lambda left, right: as_bool(left) or as_bool(right),
    "!": lambda value: not as_bool(value),
    "<": _of_numbers(operator.lt),
    ">": _of_numbers(operator.gt),
    "<=": _of_numbers(operator.le),
    ">=": _of_numbers(operator.ge),
    "+": _of_numbers(operator.add),
    "-": _of_numbers(operator.sub),
    "*": _of_numbers(operator.mul),
    "%": _of_numbers(operator.mod),
}
FUNCTIONS: Mapping[str, Callable[..., Any]] = {
    **dict.fromkeys(("nonsensitive", "sensitive", "tomap"), lambda value: value),
    "tolist": lambda value: list(value) if isinstance(value, SetValue) else value,
    "coalesce": lambda *values: _first([value for value in values if value not in (None, "")]),
    "coalescelist": lambda *lists: _first([items for items in lists if items]),
    "compact": lambda items: [item for item in items if item not in (None, "")],
    "concat": lambda *lists: [item for items in lists for item in items],
    "contains": operator.contains,
    "distinct": _distinct,
    "element": lambda items, number: items[as_number(number) % len(items)],
    "flatten": lambda items: list(_flatten(items)),
    "format": _format,
    "join": lambda between, items: between.join(map(as_text, items)),
    "keys": sorted,
    "length": len,
    "lookup": _lookup,
    "lower": str.lower,
    "max": _of_numbers(lambda *numbers: max(numbers)),
    "merge": lambda *maps: {key: item for items in maps for key, item in (items or {}).items()},
    "min": _of_numbers(lambda *numbers: min(numbers)),
    "one": _one,
    "replace": _replace,
    "split": lambda between, text: text.split(between),
    "substr": lambda text, start, length: text[start:] if length < 0 else text[start:][:length],
    "toset": _set,
    "tostring": lambda value: None if value is None else as_text(value),
    "trimprefix": str.removeprefix,
    "trimspace": str.strip,
    "trimsuffix": str.removesuffix,
    "upper": str.upper,
    "values": lambda items: [items[key] for key in sorted(items)],
    "zipmap": lambda keys, values: dict(zip(keys, values, strict=True)),
}
