"""Checks of the arguments of faults and operations, which fail before anything is done."""

import math

from nomad_testkit.errors import UsageError


def number(name: str, value: object, *, least: float | None = None, most: float | None = None, unit: str = "") -> float:
    """Return a finite number between two bounds. Raises UsageError.

    >>> number("seconds", 3, least=1, unit="s")
    3.0
    """
    after = f" {unit}" if unit else ""
    bounds = [f"at least {least:g}{after}"] if least is not None else []
    bounds += [f"at most {most:g}{after}"] if most is not None else []
    wanted = f"a number{f' of {unit}' if unit and not bounds else ''}{': ' if bounds else ''}{' and '.join(bounds)}"
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not math.isfinite(value):
        raise UsageError(f"{name}: expected {wanted}, found {value!r}")
    if (least is not None and value < least) or (most is not None and value > most):
        raise UsageError(f"{name}: expected {wanted}, found {value:g}")
    return float(value)


def integer(name: str, value: object, *, least: int | None = None, most: int | None = None, unit: str = "") -> int:
    """Return a whole number, such as 3 or 3.0, between two bounds. Raises UsageError.

    >>> integer("count", 3, least=1)
    3
    """
    amount = number(name, value, least=least, most=most, unit=unit)
    if not amount.is_integer():
        raise UsageError(f"{name}: expected a whole number{f' of {unit}' if unit else ''}, found {amount:g}")
    return int(amount)


def boolean(name: str, value: object) -> bool:
    """Return True or False. Raises UsageError for anything else."""
    if not isinstance(value, bool):
        raise UsageError(f"{name}: expected True or False, found {value!r}")
    return value
