"""The one reader of durations: in options, ini files, the environment and example.toml."""

import math
import re

FORMS = "300 (seconds), 90s, 10m, 1h30m or 2d"
"""Examples for error messages and help texts."""
_UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
_PART = re.compile(r"([0-9]+(?:\.[0-9]+)?)(ms|s|m|h|d)")


def has_units(text: str) -> bool:
    """Return whether a text is a duration with units, as opposed to a plain number or anything else."""
    return re.fullmatch(f"(?:{_PART.pattern})+", text.strip()) is not None


def parse_duration(text: str) -> float | None:
    """Return the seconds of a duration, 0 or more, or None if the text is not one.

    >>> [parse_duration(text) for text in ("90", "1.5m", "1h30m", "soon")]
    [90.0, 90.0, 5400.0, None]
    """
    if not text.isascii():  # `float` accepts the digits of every script
        return None
    if has_units(text):
        seconds = sum(float(number) * _UNITS[unit] for number, unit in _PART.findall(text))
    else:
        try:
            seconds = float(text)
        except ValueError:
            return None
    return seconds if math.isfinite(seconds) and seconds >= 0 else None
