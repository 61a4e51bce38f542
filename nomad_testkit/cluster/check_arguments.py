"""Validate the arguments of a check against the types of its fields."""

from __future__ import annotations

import dataclasses
import types
from collections.abc import Hashable, Mapping, Sequence
from functools import cache
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

from nomad_testkit.errors import UsageError, did_you_mean

_SIMPLE = {int: "an integer", str: "a string", float: "a number", bool: "a boolean"}


def check_arguments(made: Any) -> None:
    """Compare each field of a bundled check with its type; what other checks take, only their authors know.

    In both, a list becomes a tuple and 3.0 becomes 3 where the field's type asks for it.

    Numbers must not be negative. Strings, tuples and mappings must not be empty, unless that is their default. Raises
    UsageError that names the class and the field, with what was expected and found.

    >>> from nomad_testkit.checks import NodesReady
    >>> NodesReady("3")
    Traceback (most recent call last):
        ...
    nomad_testkit.errors.UsageError: NodesReady(count='3'): expected an integer, found the string '3'
    """
    cls: type = type(made)
    hints = _hints(cls)
    for field in dataclasses.fields(made):
        given = getattr(made, field.name)
        hint = hints.get(field.name)
        value = _converted(given, hint)
        if value is not given:
            object.__setattr__(made, field.name, value)  # checks are frozen
        if is_bundled(made) and (wrong := _wrong_field(field, value, hint)):
            raise UsageError(f"{cls.__name__}({field.name}={value!r}): {wrong}")


def is_bundled(check: object) -> bool:
    """Return whether the class of a check is nomad_testkit's, and not a user's."""
    return type(check).__module__.startswith("nomad_testkit.")


def _wrong_field(field: dataclasses.Field[Any], value: object, hint: Any) -> str | None:
    if field.repr and (wrong := _wrong(value, hint)):
        return wrong
    # A check of nothing would hold in any cluster.
    if isinstance(value, str | tuple | Mapping) and not value and field.default != value:
        return "expected at least one, found it empty"
    return None


def _converted(value: object, hint: Any) -> object:
    if isinstance(value, list) and get_origin(hint) is tuple:
        return tuple(value)
    if isinstance(value, float) and hint in (int, int | None) and value.is_integer():
        return int(value)
    return value


@cache
def _hints(cls: Hashable) -> Mapping[str, Any]:
    try:
        return get_type_hints(cls)  # cached, since it evaluates each annotation
    except (NameError, TypeError):  # a user's check may import its types for the type checker only
        return {}


def _wrong(value: object, hint: Any) -> str | None:
    """Say what was expected and found, or None if the value fits. Any value fits a type that is not supported here."""
    origin = get_origin(hint)
    if origin is Literal:
        return _wrong_choice(value, get_args(hint))
    if origin is tuple:
        return _wrong_tuple(value, get_args(hint))
    if origin in (Union, types.UnionType):
        return _wrong_union(value, get_args(hint))
    if hint in _SIMPLE:
        return _wrong_simple(value, hint)
    if origin is None and isinstance(hint, type):
        return _wrong_class(value, hint)
    return None


def _wrong_union(value: object, members: Sequence[Any]) -> str | None:
    objections = [_wrong(value, member) for member in members]
    if None in objections:
        return None
    return objections[0]


def _wrong_class(value: object, cls: type) -> str | None:
    if getattr(cls, "_is_protocol", False) or isinstance(value, cls):
        return None
    return f"expected a {cls.__name__}, found {_kind(value)}"


def _wrong_choice(value: object, choices: Sequence[object]) -> str | None:
    if value in choices:
        return None
    hint = did_you_mean(str(value).lower(), [str(choice) for choice in choices])
    return f"expected {' or '.join(map(repr, choices))}, found {_kind(value)}{hint}"


def _wrong_tuple(value: object, inner: Sequence[Any]) -> str | None:
    if not isinstance(value, tuple):
        return f"expected a tuple, found {_kind(value)}"
    if len(inner) == 2 and inner[1] is Ellipsis:
        return next((wrong for item in value if (wrong := _wrong(item, inner[0]))), None)
    return None


def _wrong_simple(value: object, hint: type) -> str | None:
    allowed = (int, float) if hint is float else (hint,)
    if not isinstance(value, allowed) or (isinstance(value, bool) and hint is not bool):
        return f"expected {_SIMPLE[hint]}, found {_kind(value)}"
    if isinstance(value, int | float) and value < 0:
        return f"expected {_SIMPLE[hint]} of 0 or more, found {value}"
    return None


def _kind(value: object) -> str:
    if isinstance(value, type):
        return f"the class {value.__name__}"
    names = {bool: "boolean", int: "integer", float: "number", str: "string"}
    return f"the {names.get(type(value), type(value).__name__)} {value!r}"
