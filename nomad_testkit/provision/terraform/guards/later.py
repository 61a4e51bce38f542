"""What can be said of a value that a plan does not show: every source that it may come from."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from nomad_testkit.provision.terraform.planned import Planned


class Later:
    """A value that cannot be computed before the apply."""


@dataclass(frozen=True)
class Attribute(Later):
    """An attribute that a provider computes, or a part of one."""

    resource: Planned
    path: tuple[Any, ...]


@dataclass(frozen=True)
class Opaque(Later):
    """Any value. If it has `parts`, it is a text that contains each of them."""

    parts: tuple[Any, ...] = ()


@dataclass(frozen=True)
class OneOf(Later):
    """One of some values."""

    options: tuple[Any, ...]


@dataclass(frozen=True)
class Items(Later):
    """A list or map with unknown keys, each of whose items is `item`."""

    item: Any


_COLLECTS = {
    *("coalescelist", "compact", "concat", "distinct", "merge", "reverse", "setunion", "sort", "tolist", "tomap"),
    *("toset", "values"),
}
"""Functions that return a collection of their arguments' items."""
_KEEPS_TEXT = {"lower", "upper", "title", "trimspace", "md5", "sha1", "sha256"}
"""Functions whose result is as unique as their argument."""


def is_known(value: Any) -> bool:
    """Return whether a value is plain data throughout."""
    if isinstance(value, dict | list):
        return all(map(is_known, value.values() if isinstance(value, dict) else value))
    return value is None or isinstance(value, str | int | float)


def any_item(value: Any) -> Any:
    """Return what an item of a collection may be. Any other value stands for itself."""
    if isinstance(value, dict | list):
        return OneOf(tuple(value.values() if isinstance(value, dict) else value))
    if isinstance(value, OneOf):
        return OneOf(tuple(map(any_item, value.options)))
    if isinstance(value, Attribute):
        return Attribute(value.resource, (*value.path, None))
    if isinstance(value, Opaque):
        return Opaque()
    return value.item if isinstance(value, Items) else value


def sources(value: Any, *, in_maps: bool = True) -> Iterator[Any]:
    """Yield each single value that a value may be, or may have as an item."""
    inner: Iterable[Any]
    if isinstance(value, OneOf):
        inner = value.options
    elif isinstance(value, Items):
        inner = [value.item]
    elif isinstance(value, list):
        inner = value
    elif isinstance(value, dict) and in_maps:
        inner = value.values()
    else:
        yield value
        return
    for one in inner:
        yield from sources(one, in_maps=in_maps)


def result_of(function: str, arguments: list[Any]) -> Any:
    """Return what a function may return for arguments that are not all known."""
    first = arguments[0] if arguments else None
    if function in _COLLECTS:
        return Items(OneOf(tuple(map(any_item, arguments))))
    if function == "slice":
        return Items(any_item(first))
    if function == "formatlist":
        return Items(result_of("format", list(map(_item_or_text, arguments))))
    if function == "zipmap":
        return Items(any_item(arguments[1]))
    if function == "flatten":
        return Items(OneOf(tuple(sources(first, in_maps=False))))
    if function in ("element", "one"):
        return any_item(first)
    if function in ("coalesce", "tostring", "sensitive", "nonsensitive"):
        return OneOf(tuple(arguments))
    return Opaque(tuple(_parts_kept(function, arguments)))


def _item_or_text(value: Any) -> Any:
    return any_item(value) if isinstance(value, list | Items) else value


def _parts_kept(function: str, arguments: list[Any]) -> list[Any]:
    """List the arguments that the text which a function returns contains whole, or as good as whole."""
    if function in _KEEPS_TEXT:
        return arguments
    if function == "format" and isinstance(arguments[0], str) and not re.search(r"%[-+# 0-9]*[.\[]", arguments[0]):
        return arguments
    if function == "join" and isinstance(arguments[1], list):
        return arguments[1]
    if function == "replace" and arguments[1] in ("-", "_", ".", "/", ":", " "):
        return arguments[:1]
    return []
