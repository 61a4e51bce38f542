"""Repeat on the user's files what a run has written and deleted in their snapshot."""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.files.scratch import with_users_paths
from nomad_testkit.files.signatures import Signature, signature_of

_NEVER_GIVEN_BACK = {".git", "__pycache__"}


@dataclass(frozen=True)
class _Entry:
    """The signatures of a file or a link, and of what stands for it in the snapshot, when that was taken."""

    original: Signature = None
    copy: Signature = None


class Writes:
    """Tells a run's writes from the user's. Paths are those of the originals. Methods raise OSError."""

    def __init__(self, top: Path, root: Path, directories: Collection[Path]) -> None:
        self._top, self._root, self._directories = top, root, set(directories)
        self._entries: dict[Path, _Entry] = {}
        self._renamed: set[Path] = set()
        """The linked files whose link the run has moved. The original is the only copy of their content."""
        self._canary = root.with_name("canary")
        """Whatever cleans the temporary directory, as a whole or by age, deletes this file too."""
        self._canary.touch()
        os.utime(self._canary, (0, 0))

    def note(self, path: Path, original: Signature) -> None:
        """Remember a file or link that was just put into the snapshot."""
        self._entries[path] = _Entry(original, own_signature(self._place_of(path)))

    def give_back(self) -> list[Path]:
        """Repeat them, except for the paths that the user has changed too, which it returns."""
        found = list(self._walk())
        self._renamed = set(filter(None, map(self._original_behind, found)))
        conflicts = self._delete(set(found)) if self._canary.exists() else set()
        for path in found:
            if path not in conflicts and conflicts.isdisjoint(path.parents) and not self._write(path):
                conflicts.add(path)
        return sorted(conflicts)

    def _delete(self, found: set[Path]) -> set[Path]:
        """Delete only in the checkout, and nothing in a directory that was linked. Return the conflicts."""
        conflicts = set()
        for path, entry in self._entries.items():
            is_gone = path not in found or _is_directory(self._place_of(path))
            if not (is_gone and path.is_relative_to(self._top) and _NEVER_GIVEN_BACK.isdisjoint(path.parts)):
                continue
            if _is_directory(path) or not os.path.lexists(path):
                continue
            if own_signature(path) == entry.original and path not in self._renamed:
                path.unlink()
            else:
                conflicts.add(path)
        for folder in sorted(self._directories, reverse=True):
            if folder.is_relative_to(self._top) and not _is_directory(self._place_of(folder)):
                with suppress(OSError):  # the user has put a file into it
                    folder.rmdir()
        return conflicts

    def _write(self, path: Path) -> bool:
        """Repeat one entry if the run has changed it. Return False for a conflict."""
        place, entry = self._place_of(path), self._entries.get(path, _Entry())
        if _is_directory(place):
            if path in self._directories:
                return True
            if not os.path.lexists(path):
                path.mkdir(parents=True)
            return path.is_dir()
        if own_signature(place) == entry.copy or not (place.is_symlink() or place.is_file()):
            return True
        if own_signature(path) != entry.original or _is_directory(path) or path in self._renamed:
            return False
        path.parent.mkdir(parents=True, exist_ok=True)
        if place.is_symlink() or path.is_symlink():
            path.unlink(missing_ok=True)
        if place.is_symlink():
            path.symlink_to(with_users_paths(str(place.readlink())))
        else:
            shutil.copy(place, path)
        return True

    def _original_behind(self, path: Path) -> Path | None:
        """Return the target of a link that the run has put in a new place."""
        place = self._place_of(path)
        if place.is_symlink() and own_signature(place) != self._entries.get(path, _Entry()).copy:
            return place.readlink()
        return None

    def _walk(self) -> Iterator[Path]:
        """Yield all that the snapshot has now, a directory before what is in it."""
        folders = [Path(self._top.anchor)]
        for folder in folders:  # which grows
            with os.scandir(self._place_of(folder)) as entries:
                for entry in entries:
                    if entry.name not in _NEVER_GIVEN_BACK:
                        yield folder / entry.name
                        if entry.is_dir(follow_symlinks=False):
                            folders.append(folder / entry.name)

    def _place_of(self, path: Path) -> Path:
        return Path(f"{self._root}{path}")


def own_signature(path: Path) -> Signature:
    """Return the signature of a file, or of a link itself."""
    return signature_of(path, follow_symlinks=False)


def _is_directory(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()
