"""Notice the edit of a file without reading it."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

Signature = tuple[int, ...] | None


def signature_of(path: Path, *, follow_symlinks: bool = True) -> Signature:
    """Return what any edit of a file changes, even one that is undone later; None if there is no such file."""
    try:
        status = path.stat(follow_symlinks=follow_symlinks)
    except OSError:
        return None
    return status.st_ino, status.st_mode, status.st_size, status.st_mtime_ns


def signatures_of(paths: Iterable[Path]) -> dict[Path, Signature]:
    """Return the signature of each file."""
    return {path: signature_of(path) for path in paths}
