"""Parse the TOML that users write."""

from __future__ import annotations

import re
import tomllib
from typing import Any

_MOST_PARTS = 256
"""tomllib's memory grows with the square of a dotted key's parts: 30,000 of them take gigabytes."""
_TEXT = re.compile(
    r'''"""(?:[^"\\]|\\.|"(?!""))*+"{0,5}'''
    r"""|'''(?:[^']|'(?!''))*+'{0,5}"""
    r"""|"(?:[^"\\\n]|\\.)*+"?|'[^'\n]*+'?|#[^\n]*+""",
    re.DOTALL,
)
"""Strings and comments, also unterminated ones."""


def parse_toml(text: str) -> dict[str, Any]:
    """Return the tables of a document. Raise ValueError."""
    bare = _TEXT.sub(lambda found: "\n" * found[0].count("\n"), text)
    for number, line in enumerate(bare.split("\n"), 1):
        parts = 1 + max(key_or_value.count(".") for key_or_value in re.split("[=,]", line))
        if parts > _MOST_PARTS:
            raise ValueError(f"expected a key with at most {_MOST_PARTS} parts, found {parts} (at line {number})")
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise ValueError("its values are nested too deeply") from None
