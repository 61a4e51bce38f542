"""Search and change nested values: the bodies of blocks, variables, and the JSON of plans."""

from collections.abc import Iterator, Mapping, Sequence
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


def with_item(value: Any, keys: Sequence[str | int], item: Any) -> Any:
    """Return a copy of nested maps and lists with another item.

    >>> with_item({"amis": ["a", "b"]}, ("amis", 1), "c")
    {'amis': ['a', 'c']}
    """
    if not keys:
        return item
    if isinstance(value, list) and isinstance(keys[0], int):
        return [with_item(one, keys[1:], item) if index == keys[0] else one for index, one in enumerate(value)]
    items = value if isinstance(value, dict) else {}
    return {**items, keys[0]: with_item(items.get(keys[0]), keys[1:], item)}
