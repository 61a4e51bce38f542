"""Validate the arguments of a check against the types of its fields."""

import dataclasses
from collections.abc import Hashable, Mapping
from functools import cache
from typing import Any, Literal, get_args, get_origin, get_type_hints

from nomad_testkit.errors import UsageError, did_you_mean
from nomad_testkit.settings.type_hints import UNIONS, fits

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
    if field.repr and not fits(value, hint):
        return _mismatch(value, hint)
    if field.repr and isinstance(value, int | float) and value < 0:
        return f"expected {_SIMPLE[int if isinstance(value, int) else float]} of 0 or more, found {value}"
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
    except NameError, TypeError:  # a user's check may import its types for the type checker only
        return {}


def _mismatch(value: object, hint: Any) -> str:
    """Say what was expected and found, for a value that does not fit its type."""
    origin, inner = get_origin(hint), get_args(hint)
    if origin is Literal:
        meant = did_you_mean(str(value).lower(), [str(choice) for choice in inner])
        return f"expected {' or '.join(map(repr, inner))}, found {_kind(value)}{meant}"
    if origin in UNIONS:
        return _mismatch(value, inner[0])
    if origin is tuple:
        if not isinstance(value, tuple):
            return f"expected a tuple, found {_kind(value)}"
        return next(_mismatch(item, inner[0]) for item in value if not fits(item, inner[0]))
    if hint in _SIMPLE:
        return f"expected {_SIMPLE[hint]}, found {_kind(value)}"
    return f"expected a {hint.__name__}, found {_kind(value)}"


def _kind(value: object) -> str:
    if isinstance(value, type):
        return f"the class {value.__name__}"
    names = {bool: "boolean", int: "integer", float: "number", str: "string"}
    return f"the {names.get(type(value), type(value).__name__)} {value!r}"
