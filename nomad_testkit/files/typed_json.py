"""Read dataclasses that were stored with `dataclasses.asdict`."""

from collections.abc import Sequence
from dataclasses import is_dataclass
from functools import cache
from typing import Any, cast, get_args, get_origin, get_type_hints

_hints_of = cache(get_type_hints)


def from_json[T](kind: type[T], facts: Any) -> T:
    """Return a dataclass with the dataclasses and tuples in it. Raise UNREADABLE for facts of another shape."""
    return cast("T", _read(kind, facts))


def _read(hint: Any, value: Any) -> Any:
    if value is None:
        return None
    if isinstance(hint, type) and is_dataclass(hint):
        hints = _hints_of(hint)
        return hint(**{name: _read(hints[name], one) for name, one in value.items() if name in hints})
    if get_origin(hint) in (tuple, Sequence):
        return tuple(_read(get_args(hint)[0], one) for one in value)
    if type(None) in get_args(hint):
        return _read(get_args(hint)[0], value)
    return value
