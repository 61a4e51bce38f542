"""Decide what a snapshot copies, and what it links.

A search does not enter a link to a directory, and some skip links to files. So it links as little as it can.
"""

from __future__ import annotations

import os
import shutil
import stat
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from typing import Protocol

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.scratch import is_scratch

_MOST_LEVELS = 256
"""Python's own functions walk and delete a directory by recursion."""
_LONGEST_PATH = 4095


class NestedTooDeeply(TestkitError):
    """No snapshot can have a directory."""


def require_shallow(top: Path, path: str) -> None:
    """Raise NestedTooDeeply if an absolute path is too far below the top of a checkout."""
    if _is_deep(top, path):
        raise _too_deep(top, path, f"{_MOST_LEVELS} levels")


def _is_deep(top: Path, path: str) -> bool:
    return path.count("/") - str(top).count("/") > _MOST_LEVELS


def _too_deep(top: Path, path: str, limit: str) -> NestedTooDeeply:
    start = Path(*Path(os.path.relpath(path, top)).parts[:3])
    return NestedTooDeeply(
        f"{top / start} is nested too deeply for a snapshot: expected at most {limit}; remove it, or let git ignore "
        "it if the project does not use it"
    )


class Need(Enum):
    """What a file or directory is to a run."""

    CERTAIN = auto()
    """A file that is copied first, or a directory that is never linked."""
    LIKELY = auto()
    POSSIBLE = auto()
    NONE = auto()


_MOST_BYTES = {Need.CERTAIN: 2 * 2**30, Need.LIKELY: 2 * 2**30, Need.POSSIBLE: 256 * 2**20}
_MOST_ENTRIES = {Need.LIKELY: 20_000, Need.POSSIBLE: 2000}
"""Below one directory."""


class Needs(Protocol):
    """Decides what a snapshot has."""

    def of(self, path: Path) -> Need:
        """Classify a path."""


@dataclass
class Contents:
    """The originals of a snapshot's entries."""

    directories: list[Path] = field(default_factory=list)
    """Each comes before those in it."""
    files: list[Path] = field(default_factory=list)
    symlinks: list[Path] = field(default_factory=list)
    """The user's own."""
    linked: list[Path] = field(default_factory=list)
    too_large: list[Path] = field(default_factory=list)
    """What is linked although a run may read it."""
    repositories: list[Path] = field(default_factory=list)


def contents_of(top: Path, scratch: Path, needs: Needs) -> Contents:
    """Walk from the root directory to all that a snapshot in `scratch` needs. Raise OSError and TestkitError."""
    walk = _Walk(top, scratch, needs)
    for folder in walk.contents.directories:  # which grows
        walk.visit(folder)
    walk.choose_files()
    return walk.contents


class _Walk:
    def __init__(self, top: Path, scratch: Path, needs: Needs) -> None:
        self._top, self._scratch, self._needs = top, scratch, needs
        self.contents = Contents(directories=[Path(top.anchor)])
        self._candidates: dict[Need, list[tuple[int, Path]]] = {need: [] for need in _MOST_BYTES}
        self._measured: set[Path] = set()
        """The directories that are known to have few enough entries."""

    def visit(self, folder: Path) -> None:
        for path in self._entries(folder):
            if path.name == ".git" and folder.is_relative_to(self._top):
                self.contents.repositories.append(folder)
            elif not is_scratch(path.name):  # TMPDIR may be in the checkout
                with suppress(FileNotFoundError):  # a temporary file
                    self._add(path)

    def choose_files(self) -> None:
        """Copy as many as there is room for, and link the largest."""
        used = 0
        for need, candidates in self._candidates.items():
            limit = _MOST_BYTES[need]
            if need is Need.POSSIBLE:  # the run needs the disk more than these
                limit = used + min(limit, (shutil.disk_usage(self._scratch).free - used) // 4)
            for size, path in sorted(candidates, key=lambda one: one[0]):
                if used + size <= limit:
                    used += size
                    self.contents.files.append(path)
                else:
                    self._link_too_large(path)

    def _entries(self, folder: Path) -> list[Path]:
        try:
            return sorted(folder.iterdir())
        except PermissionError:  # such as a home directory above the checkout, which may only be entered
            return [one for one in (self._top, *self._top.parents) if one.parent == folder != one]
        except FileNotFoundError:  # a temporary directory
            return []

    def _add(self, path: Path) -> None:
        need = self._needs.of(path)
        if path.name == "__pycache__" and need is not Need.CERTAIN:  # bytecode has the path of its source
            return
        require_shallow(self._top, str(path))
        if not self._has_place(path):
            raise _too_deep(self._top, str(path), f"{_LONGEST_PATH - len(os.fsencode(self._scratch))} bytes in a path")
        if need is Need.NONE:
            self.contents.linked.append(path)
            return
        status = path.lstat()
        if stat.S_ISLNK(status.st_mode):
            self.contents.symlinks.append(path)
        elif stat.S_ISDIR(status.st_mode) and os.access(path, os.X_OK):
            self._add_directory(path, need)
        elif stat.S_ISREG(status.st_mode) and os.access(path, os.R_OK):
            self._candidates[need].append((status.st_size, path))
        else:
            self.contents.linked.append(path)

    def _add_directory(self, folder: Path, need: Need) -> None:
        if need is not Need.CERTAIN:
            if folder.parent not in self._measured and not self._fits(folder, _MOST_ENTRIES[need]):
                self._link_too_large(folder)
                return
            self._measured.add(folder)
        self.contents.directories.append(folder)

    def _link_too_large(self, path: Path) -> None:
        self.contents.linked.append(path)
        self.contents.too_large.append(path)

    def _fits(self, folder: Path, most: int) -> bool:
        """Return whether a directory has at most so many entries below it, without walking more than these."""
        below = [folder]
        for path in below:  # which grows
            if len(below) > most or _is_deep(self._top, str(path)) or not self._has_place(path):
                return False
            with suppress(OSError):
                if not path.is_symlink() and path.is_dir() and self._needs.of(path) is not Need.NONE:
                    below += (one for one in path.iterdir() if not is_scratch(one.name))
        return True

    def _has_place(self, path: Path) -> bool:
        return len(os.fsencode(f"{self._scratch}{path}")) <= _LONGEST_PATH
