"""Copy a checkout as it is now, so that its owner can go on working.

The copy has the checkout's absolute path below a scratch directory. What is not copied is linked, also in the
directories above, so every relative path leads where it did.
"""

from __future__ import annotations

import glob
import os
import re
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Protocol

from nomad_testkit.files.git.frozen import freeze
from nomad_testkit.files.scratch import SNAPSHOT

Signature = tuple[int, ...] | None
_NEVER_COPIED = (".git", "__pycache__")


class Need(Enum):
    """What a file or directory is to a run."""

    CERTAIN = auto()
    """A file that is copied, or a directory that leads to one."""
    LIKELY = auto()
    POSSIBLE = auto()
    NONE = auto()


class Needs(Protocol):
    """Decides what a snapshot has."""

    def of(self, path: Path) -> Need:
        """Classify a path."""


@dataclass
class _Room:
    files: int
    size: int


class Snapshot:
    """The copy of one checkout. Methods raise OSError and TestkitError."""

    def __init__(self, top: Path, scratch: Path, needs: Needs) -> None:
        self.top, self._root, self._needs = top, scratch / SNAPSHOT, needs
        self.too_large: list[Path] = []
        """What is linked although a run may read it."""
        self._rooms = {Need.LIKELY: _Room(20_000, 2 * 2**30), Need.POSSIBLE: _Room(2000, 32 * 2**20)}
        self._copied: dict[Path, tuple[Signature, Signature]] = {}
        """The signatures of each file and of its copy."""
        self._linked: list[Path] = []
        self._repositories: list[Path] = []
        self._add_directory(Path(top.anchor), has_room=False)
        for repository in sorted(self._repositories, reverse=True):  # the status of each includes its submodules
            linked = [str(path.relative_to(repository)) for path in self._linked if path.is_relative_to(repository)]
            freeze(repository, self.place_of(repository), linked)

    def place_of(self, path: Path) -> Path:
        """Return where an absolute path is in the snapshot."""
        return self._root / path.relative_to(path.anchor)

    def has(self, path: Path) -> bool:
        """Return whether a file or directory was copied."""
        place = self.place_of(path)
        return os.path.exists(place) and place.resolve().is_relative_to(self._root)  # noqa: PTH110 - never raises

    def moved(self, text: str) -> str:
        """Make the absolute paths in an option or a variable lead to their copies."""

        def replacement(found: re.Match[str]) -> str:
            rest = text[found.start() :]
            paths = [rest, found[0] + re.split(r"[\s;:]", text[found.end() :])[0]]
            is_copied = any(self.has(Path(path)) or glob.has_magic(path) for path in paths)
            return str(self.place_of(self.top)) if is_copied else found[0]

        return re.sub(rf"(?<![\w./-]){re.escape(str(self.top))}(?![^/\s;:])", replacement, text)

    def give_back(self) -> list[Path]:
        """Copy what the run has written into the checkout, and list the files that its owner has changed too."""
        conflicts = []
        for place in self._files_below(self.place_of(self.top)):
            path = self.top / place.relative_to(self.place_of(self.top))
            original, copy = self._copied.get(path, (None, None))
            if signature_of(place) == copy:
                continue
            if signature_of(path) != original:
                conflicts.append(path)
                continue
            path.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(place, path)
        return conflicts

    def _files_below(self, top: Path) -> Iterator[Path]:
        for folder, below, names in os.walk(top):
            below[:] = [name for name in below if name not in _NEVER_COPIED]
            paths = (Path(folder, name) for name in names)
            yield from (path for path in paths if path.is_file() and not path.is_symlink())

    def _add_directory(self, folder: Path, *, has_room: bool) -> None:
        self.place_of(folder).mkdir()
        self.place_of(folder).chmod(stat.S_IMODE(folder.stat().st_mode) | stat.S_IRWXU)
        for path in self._entries(folder):
            if path.name == ".git" and folder.is_relative_to(self.top):
                self._repositories.append(folder)
            elif path.name != "__pycache__":
                with suppress(FileNotFoundError):  # a temporary file
                    self._add(path, has_room=has_room)

    def _entries(self, folder: Path) -> list[Path]:
        try:
            return sorted(folder.iterdir())
        except PermissionError:  # such as a home directory above the checkout, which may only be entered
            return [one for one in (self.top, *self.top.parents) if one.parent == folder != one]

    def _add(self, path: Path, *, has_room: bool) -> None:
        need = self._needs.of(path)
        if need is Need.NONE or not _can_be_copied(path):
            self._link(path)
        elif path.is_symlink():
            self.place_of(path).symlink_to(self._target_of(path))
        elif not (has_room or need is Need.CERTAIN or self._reserve(path, self._rooms[need])):
            self.too_large.append(path)
            self._link(path)
        elif path.is_dir():
            self._add_directory(path, has_room=has_room or need is not Need.CERTAIN)
        else:
            original = signature_of(path)
            shutil.copy2(path, self.place_of(path))
            self._copied[path] = (original, signature_of(self.place_of(path)))

    def _link(self, path: Path) -> None:
        self.place_of(path).symlink_to(path)
        self._linked.append(path)

    def _target_of(self, link: Path) -> Path:
        target = link.readlink()
        return self.place_of(target) if target.is_relative_to(self.top) else target

    def _reserve(self, path: Path, room: _Room) -> bool:
        """Return whether all that is below a path fits, without walking much more than that."""
        files = size = 0
        pending = [path]
        while pending:
            one = pending.pop()
            files += 1
            with suppress(OSError):
                if one.is_dir() and not one.is_symlink():
                    inner = [other for other in one.iterdir() if other.name not in _NEVER_COPIED]
                    if files + len(pending) + len(inner) > room.files:
                        return False
                    pending += [other for other in inner if self._needs.of(other) is not Need.NONE]
                else:
                    size += one.lstat().st_size
            if files > room.files or size > room.size:
                return False
        room.files -= files
        room.size -= size
        return True


def _can_be_copied(path: Path) -> bool:
    if path.is_symlink():
        return True
    return os.access(path, os.X_OK) if path.is_dir() else path.is_file() and os.access(path, os.R_OK)


def signature_of(path: Path) -> Signature:
    """Return what any edit of a file changes, even one that is undone later; None if there is no such file."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_ino, status.st_mode, status.st_size, status.st_mtime_ns


def signatures_of(paths: Iterable[Path]) -> dict[Path, Signature]:
    """Return the signature of each file."""
    return {path: signature_of(path) for path in paths}
