"""Search nested values: the bodies of blocks, variables, and the JSON of plans."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any


def leaves(value: Any) -> Iterator[Any]:
    """Yield every single value in maps and lists, at any depth, without the keys.

    >>> list(leaves({"a": [1, {"b": "two"}], "c": (None,), "d": []}))
    [1, 'two', None]
    """
    if isinstance(value, Mapping | list | tuple):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from leaves(item)
    else:
        yield value


def scalar_texts(value: Any) -> list[str]:
    """List every string and number in a value, as text."""
    return [str(leaf) for leaf in leaves(value) if leaf is not None and not isinstance(leaf, bool)]


def templates_in(value: Any) -> list[str]:
    """List the strings in a part of a block that contain expressions."""
    return [leaf for leaf in leaves(value) if isinstance(leaf, str) and "${" in leaf]
