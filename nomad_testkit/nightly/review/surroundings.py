"""Give the temporary checkout of a base the neighbours of the user's, so that paths such as ../modules work."""

import shutil
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from nomad_testkit.files.scratch import is_scratch


def with_same_surroundings(top: Path, root: Path, copied: Collection[Path]) -> Path:
    """Return a free place below `root` that has the neighbours of `top`. Raise OSError.

    The files of `copied` are copied, so that writing them leaves the originals alone. All others are linked.
    """
    outside = {path for path in copied if not path.is_relative_to(top)}
    folders = {folder for path in (top, *outside) for folder in path.parents}
    for folder in sorted(folders):
        place = _below(root, folder)
        place.mkdir()
        for path in _entries(folder):
            if path in outside and path.is_file():
                shutil.copy2(path, place / path.name)
            elif not (path == top or path in folders or path in outside or is_scratch(path.name)):
                (place / path.name).symlink_to(path)
    return _below(root, top)


def _below(root: Path, path: Path) -> Path:
    return root / path.relative_to(path.anchor)


def _entries(folder: Path) -> list[Path]:
    with suppress(PermissionError, FileNotFoundError):  # such as a home directory that may only be entered
        return list(folder.iterdir())
    return []
