"""Shell scripts that ship beside the modules that run them."""

from __future__ import annotations

from functools import cache
from pathlib import Path


@cache
def script(module: str, name: str) -> str:
    """Return the script of this name in the directory of a module, which is given by its ``__file__``."""
    return Path(module).with_name(name).read_text(encoding="utf-8")
