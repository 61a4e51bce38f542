"""Tables of an example.toml, read into dataclasses: their fields say which keys and types a table may have."""

import dataclasses
import typing
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.errors import ExampleError, near_miss
from nomad_testkit.settings.durations import FORMS, parse_duration
from nomad_testkit.settings.type_hints import fits
from nomad_testkit.words import cut_end

_EXPECTED: Mapping[Any, str] = {
    str: "a string",
    int: "an integer",
    float: "a number",
    bool: "true or false",
    bytes: "bytes",
    Any: "a value",
    tuple[str, ...]: "a list of strings",
    str | tuple[str, ...]: "a string or a list of strings",
    tuple[str, ...] | Mapping[str, Any]: "a list of names or a table",
    Mapping[str, str]: "a table of strings",
    Mapping[str, Any]: "a table",
}


_DURATIONS = ("health_check_grace_period", "heartbeat_timeout", "wait_for_capacity_timeout")
"""The inputs that are durations. Terraform has some as seconds and some in Go's format; here each takes both."""


def example_error(file: Path, key: str, found: str, expected: str) -> ExampleError:
    """Return the error for a key of a file; `expected` may also be a hint that begins with "did you mean"."""
    remedy = expected if expected.startswith(("did you mean", "expected")) else f"expected {expected}"
    return ExampleError(f"{file}: {key}: found {found}; {remedy}")


def toml_type(value: object) -> str:
    """Describe a value with its TOML type.

    >>> toml_type("3")
    "the string '3'"
    """
    kinds = {bool: "the boolean", int: "the integer", float: "the float", str: "the string", dict: "the table"}
    kind = kinds.get(type(value), "the list" if isinstance(value, list | tuple) else f"the {type(value).__name__}")
    shown = str(value).lower() if isinstance(value, bool) else repr(value)
    return f"{kind} {cut_end(shown, 80)}"


def read_table[T](file: Path, key: str, type_: type[T], table: object, *, owner: str = "") -> T:
    """Read a table into the dataclass `type_`; `owner` is named where a required key is missing.

    Raise ExampleError for a key that is unknown or missing, and for a value of another type.
    """
    if not isinstance(table, dict):
        raise example_error(file, key, toml_type(table), _expected(type_))
    known = {item.name: item for item in dataclasses.fields(type_)}  # type: ignore[arg-type]
    prefix = f"{key}." if key else ""
    for name in table:
        if name not in known:
            raise example_error(file, prefix + name, "a key that means nothing here", near_miss(name, known))
    hints = typing.get_type_hints(type_)
    for name, item in known.items():
        required = item.default is dataclasses.MISSING and item.default_factory is dataclasses.MISSING
        if required and name not in table:
            needed_by = owner or (f"[{key}]" if key else "an example")
            raise example_error(file, prefix + name, "nothing", f"{_expected(hints[name])}: {needed_by} requires it")
    return type_(**{name: _read(file, prefix + name, hints[name], value) for name, value in table.items()})


def _read(file: Path, key: str, hint: Any, value: Any) -> Any:
    if hint is Any:
        return value
    if key.rpartition(".")[2] in _DURATIONS:
        value = _as_duration(file, key, hint, value)
    if dataclasses.is_dataclass(hint):
        return read_table(file, key, typing.cast("type[Any]", hint), value)
    if listed := _listed(hint):
        if isinstance(value, dict) and "name" in {item.name for item in dataclasses.fields(listed)}:
            # As Terraform's for_each, a table may map the names to the rest.
            value = [{"name": name, **item} if isinstance(item, dict) else item for name, item in value.items()]
        if not isinstance(value, list | tuple) or not all(isinstance(item, dict) for item in value):
            raise example_error(file, key, toml_type(value), _expected(hint))
        owner = f"a table of {key.rpartition('.')[2]}"
        return tuple(read_table(file, f"{key}[{n}]", listed, item, owner=owner) for n, item in enumerate(value))
    converted = tuple(value) if isinstance(value, list) else value
    is_plain = isinstance(converted, tuple | dict) or type(converted) in _EXPECTED  # not an enum, for example
    if not is_plain or not fits(converted, hint):
        raise example_error(file, key, toml_type(value), _expected(hint))
    return converted


def _as_duration(file: Path, key: str, hint: Any, value: Any) -> Any:
    """Convert a duration to the form of its field: whole seconds, or a string."""
    seconds = parse_duration(str(value))
    if hint is int and isinstance(value, str):
        if seconds is None or not seconds.is_integer():
            raise example_error(file, key, toml_type(value), f"a duration in whole seconds, such as {FORMS}")
        return int(seconds)
    if hint is str and seconds is not None:
        return str(value)
    return value  # the field's own checks report a wrong one


def _listed(hint: Any) -> type[Any] | None:
    """Return the dataclass that a field holds a list of."""
    first = next(iter(typing.get_args(hint)), None) if typing.get_origin(hint) is tuple else None
    return first if dataclasses.is_dataclass(first) and isinstance(first, type) else None


def _expected(hint: Any) -> str:
    table = _listed(hint) or hint
    if not dataclasses.is_dataclass(table):
        return _EXPECTED[hint]
    kind = "a table" if table is hint else "a list of tables"
    return f"{kind} with {', '.join(item.name for item in dataclasses.fields(table))}"
