"""Pack a text into an AMI's tags, whose values have at most 256 characters."""

import base64
import zlib
from collections.abc import Iterable, Mapping
from typing import Any

_PREFIX = "nomad-testkit-results-"
_LONGEST = 256


def packed(text: str) -> dict[str, str]:
    """Return the tags for a text."""
    data = base64.b64encode(zlib.compress(text.encode(), 9)).decode()
    starts = range(0, len(data), _LONGEST)
    return {f"{_PREFIX}{number:02}": data[start : start + _LONGEST] for number, start in enumerate(starts)}


def unpacked(tags: Iterable[Mapping[str, Any]]) -> str:
    """Return the text among some tags; empty if there is none, or if a part of it is missing or changed."""
    parts = sorted((tag["Key"], tag.get("Value", "")) for tag in tags if tag["Key"].startswith(_PREFIX))
    try:
        return zlib.decompress(base64.b64decode("".join(value for _, value in parts))).decode()
    except ValueError, zlib.error:
        return ""
