"""Notice that a stored AMI has lost files, as when CI's cache is restored in part."""

import os
import stat
from pathlib import Path

from nomad_testkit.errors import ImageError

_CONTENTS = "contents"
"""A file beside an image's root, with the number of its files and their bytes."""
WITHHELD = "withheld"
"""A file that says why only the record of an image is kept."""


def note_contents(root: Path) -> None:
    """Note what a new image has. Raise OSError."""
    root.with_name(_CONTENTS).write_text("{} {}\n".format(*_contents(root)))


def why_withheld(folder: Path) -> str:
    """Return why the files of the image in a folder were deleted on purpose; empty if they were not."""
    try:
        return (folder / WITHHELD).read_text()
    except FileNotFoundError:
        return ""


def damage_of(root: Path) -> str:
    """Describe what an image has lost; empty if it is whole, or if an earlier release has stored it."""
    if why := why_withheld(root.parent):
        return f"the files of {root.parent.name} were not kept, since {why}"
    try:
        files, size = map(int, root.with_name(_CONTENTS).read_text().split())
    except OSError, ValueError:
        return ""
    files_now, size_now = _contents(root)
    if files_now >= files and size_now >= size:
        return ""
    lost = f"{files - files_now} of its {files} files" if files_now < files else f"{size - size_now} bytes"
    return f"the stored AMI {root.parent.name} is incomplete: it has lost {lost}"


def require_whole(root: Path) -> None:
    """Raise ImageError if an image is damaged."""
    if why_withheld(root.parent):
        raise ImageError(f"{damage_of(root)}; `nomad-testkit ami build` builds an AMI that stays")
    if damage := damage_of(root):
        remedy = f"run `nomad-testkit ami delete {root.parent.name}`, and the next night starts without it"
        raise ImageError(f"{damage}, which is no fault of your change; {remedy}")


def _contents(root: Path) -> tuple[int, int]:
    """Count only regular files, since archives may leave out sockets and devices."""
    statuses = (Path(folder, name).lstat() for folder, _, names in os.walk(root) for name in names)
    sizes = [status.st_size for status in statuses if stat.S_ISREG(status.st_mode)]
    return len(sizes), sum(sizes)
