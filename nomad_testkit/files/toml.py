"""Parse the TOML that users write."""

import tomllib
from typing import Any


def parse_toml(text: str) -> dict[str, Any]:
    """Return the tables of a document. Raise ValueError."""
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise ValueError("its keys or values are nested too deeply") from None
