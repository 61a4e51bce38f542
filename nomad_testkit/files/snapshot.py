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
from contextlib import suppress
from pathlib import Path

from nomad_testkit.files.git.frozen import freeze
from nomad_testkit.files.scratch import SNAPSHOT
from nomad_testkit.files.snapshot_plan import Needs, contents_of
from nomad_testkit.files.snapshot_writes import Writes, own_signature


class Snapshot:
    """The copy of one checkout. Methods raise OSError and TestkitError."""

    def __init__(self, top: Path, scratch: Path, needs: Needs) -> None:
        self.top, self._root = top, scratch / SNAPSHOT
        self._root.mkdir()
        self.contents = contents = contents_of(top, self._root, needs)
        self._writes = Writes(top, self._root, contents.directories)
        for folder in contents.directories:
            self.place_of(folder).mkdir(exist_ok=True)
            with suppress(FileNotFoundError):  # a temporary one
                self.place_of(folder).chmod(stat.S_IMODE(folder.stat().st_mode) | stat.S_IRWXU)
        for path in contents.files:
            self._add(path)
        for path in contents.symlinks:
            with suppress(FileNotFoundError):
                self._add(path, link_to=self._target_of(path))
        for path in contents.linked:
            self._add(path, link_to=path)
        for repository in sorted(contents.repositories, reverse=True):  # the status of each includes its submodules
            linked = [str(path.relative_to(repository)) for path in contents.linked if path.is_relative_to(repository)]
            freeze(repository, self.place_of(repository), linked)

    def place_of(self, path: Path) -> Path:
        """Return where an absolute path is in the snapshot."""
        return Path(f"{self._root}{path}")

    def has(self, path: Path) -> bool:
        """Return whether a file or directory was copied."""
        place = self.place_of(path)
        return os.path.exists(place) and self.contains(place)  # noqa: PTH110 - never raises

    def contains(self, place: Path) -> bool:
        """Return whether a path ends in the snapshot, after all of its links."""
        return Path(os.path.realpath(place)).is_relative_to(self._root)

    def moved(self, text: str) -> str:
        """Make the absolute paths in an option or a variable lead to their copies."""

        def replacement(found: re.Match[str]) -> str:
            rest = text[found.start() :]
            paths = [rest, found[0] + re.split(r"[\s;:]", text[found.end() :])[0]]
            is_copied = any(self.has(Path(path)) or glob.has_magic(path) for path in paths)
            return str(self.place_of(self.top)) if is_copied else found[0]

        return re.sub(rf"(?<![\w./-]){re.escape(str(self.top))}(?![^/\s;:])", replacement, text)

    def give_back(self) -> list[Path]:
        """Repeat on the originals what the run has written and deleted, and list those that have changed too."""
        return self._writes.give_back()

    def _add(self, path: Path, link_to: Path | None = None) -> None:
        original, place = own_signature(path), self.place_of(path)
        with suppress(FileNotFoundError):  # a temporary file
            if link_to is None:
                shutil.copy2(path, place)
            else:
                place.symlink_to(link_to)
            self._writes.note(path, original)

    def _target_of(self, link: Path) -> Path:
        target = link.readlink()
        return self.place_of(target) if target.is_relative_to(self.top) else target


def with_same_surroundings(copy: Path, top: Path, root: Path) -> Path:
    """Return a free place below `root` from which paths lead where they do from the snapshot of `top`."""

    def only_the_checkout(folder: str, names: list[str]) -> list[str]:
        return [copy.name] if Path(folder) == copy.parent else []

    source = Path(str(copy).removesuffix(str(top)))
    shutil.copytree(source, root, symlinks=True, ignore=only_the_checkout, copy_function=os.link)
    return Path(f"{root}{top}")
