"""Folders that may not exist yet: their disk, and whether they can be written."""

import os
import shutil
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from nomad_testkit.errors import Requirement

_FULL, _INTERVAL = 8 * 2**20, 0.1


def nearest_existing(path: Path) -> Path:
    """Return the path itself, or the nearest folder above it that exists and that this user can reach.

    >>> nearest_existing(Path("/no/such/folder"))
    PosixPath('/')
    """
    return next(one for one in (path, *path.parents) if os.path.exists(one))  # noqa: PTH110 - never raises


def free_bytes(path: Path) -> int:
    """Return the free bytes on the disk of a folder. Raise OSError."""
    return shutil.disk_usage(nearest_existing(path)).free


def writable_folder(what: str, path: Path, variable: str) -> Requirement:
    """Check a folder that an environment variable names."""
    existing = nearest_existing(path)
    if existing.is_dir() and os.access(existing, os.W_OK | os.X_OK):
        return Requirement.met(what, str(path))
    return Requirement(what, f"set {variable} to another folder", where=f"{path} cannot be written")


@contextmanager
def full_among(folders: Sequence[Path]) -> Iterator[Callable[[], list[Path]]]:
    """Yield a function that lists the folders whose disk has been full. A clean-up soon hides that, so keep looking."""
    full: dict[Path, None] = {}
    is_over = threading.Event()

    def look() -> list[Path]:
        for folder in folders:
            with suppress(OSError):
                if free_bytes(folder) < _FULL:
                    full[folder] = None
        return list(full)

    def watch() -> None:
        while not is_over.wait(_INTERVAL):
            look()

    threading.Thread(target=watch, name="watch disks", daemon=True).start()
    try:
        yield look
    finally:
        is_over.set()
