"""Compare a value from a user with the type hint of its field."""

from collections.abc import Mapping
from types import UnionType
from typing import Any, Literal, Union, get_args, get_origin

UNIONS = (Union, UnionType)


def fits(value: object, hint: Any) -> bool:
    """Return whether a value has a type. A boolean is no number. Any value fits a type that is not supported here."""
    origin, inner = get_origin(hint), get_args(hint)
    if origin is Literal:
        return value in inner
    if origin in UNIONS:
        return any(fits(value, member) for member in inner)
    if origin is tuple:
        item_hint = inner[0] if Ellipsis in inner else Any
        return isinstance(value, tuple) and all(fits(item, item_hint) for item in value)
    if origin is Mapping:
        return isinstance(value, Mapping) and all(fits(item, inner[1]) for item in value.values())
    if hint in (int, float):
        return isinstance(value, (int, hint)) and not isinstance(value, bool)
    return hint is Any or not isinstance(hint, type) or isinstance(value, hint)
