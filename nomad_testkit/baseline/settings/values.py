"""What a record keeps of a setting's value, and the sentence for its change."""

import re
from enum import Enum

from nomad_testkit.baseline.record import AT_TIMES, VARIES, Value
from nomad_testkit.baseline.wording import in_words
from nomad_testkit.redaction import HIDDEN, is_secret_name, redact
from nomad_testkit.words import cut_middle

_EMPTY = ("", "null", "None", "[]", "{}")
"""Also what jq and the AWS CLI print for a missing value."""
_PLAIN = re.compile(
    r"(?i)true|false|yes|no|on|off|none|auto|infinity|unlimited|trace|debug|info|notice|warn(ing)?|error"
    r"|(hour|dai|week|month|year)ly|-?\d{1,3}%?|(\d{1,4}(ms|s|min|m|h|d) ?){1,3}|\d{1,4} ?[KMGT](i?B)?"
)
_WIDTH = 50


class Fate(Enum):
    """How a setting was lost."""

    UNSET = "is no longer set"
    EMPTY = "is now empty"
    OFF = "is now off"
    DEFAULT = "is back at its default"
    FEWER = "has lost entries"
    IGNORED = "is written, but no longer has an effect"


def is_empty(value: Value) -> bool:
    """Return whether a value is missing, or has no content."""
    return value in (None, [], *_EMPTY)


def recorded(name: str, text: str) -> str:
    """Return a value that cannot be a secret. Others get no checksum either, since each deployment may have its own.

    >>> [recorded("A", text) for text in ("10m", '"info"', "'null'", "swordfish")], recorded("PASSWORD", "123")
    (['10m', 'info', '', '(hidden)'], '(hidden)')
    """
    text = text.strip("\"' ")
    if is_empty(text):
        return ""
    return text if _PLAIN.fullmatch(text) and not is_secret_name(name) and redact(text) == text else HIDDEN


def sentence(name: str, old: Value, new: Value, fate: Fate | None = None) -> str:
    """Describe a change with those of its values that may be shown.

    >>> sentence("a", "10m", "5m"), sentence("a", "10m", "30s", Fate.UNSET), sentence("a", "10m", None, Fate.UNSET)
    ('a 10m -> 5m', 'a is no longer set: 10m -> 30s', 'a is no longer set (was 10m)')
    >>> sentence("a", None, 5), sentence("a", "(hidden:4b)", "(hidden:07)"), sentence("a", HIDDEN, "", Fate.EMPTY)
    ('a is now set to 5', 'a has another value', 'a is now empty')
    """
    before, now = _shown(old), _shown(new)
    if fate is None and is_empty(new):
        fate = Fate.UNSET
    if fate and before and now:
        return f"{name} {fate.value}: {before} -> {now}"
    if fate:
        return f"{name} {fate.value} (was {before})" if before else f"{name} {fate.value}"
    if is_empty(old):
        return f"{name} is now set to {now}" if now else f"{name} is now set"
    return f"{name} {before} -> {now}" if before and now and before != now else f"{name} has another value"


def _shown(value: Value) -> str:
    if is_empty(value) or value in (AT_TIMES, VARIES) or HIDDEN.rstrip(")") in str(value):
        return ""
    return cut_middle(in_words(value), _WIDTH)
