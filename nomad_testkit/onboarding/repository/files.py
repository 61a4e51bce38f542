"""Walk a repository's own files."""

import os
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.errors import UsageError
from nomad_testkit.jobs.search import walk

LARGEST = 1_000_000
"""The size in bytes of the largest file that may be a template or a script."""
_DEEPEST = 6


def folders(root: Path, deepest: float = _DEEPEST) -> Iterator[Path]:
    """Yield the repository's own folders, without hidden ones, links and installed packages."""
    for folder, below, files in walk(root):
        is_environment = "pyvenv.cfg" in files and folder != root
        if is_environment or len(folder.relative_to(root).parts) >= deepest:
            below.clear()
        if not is_environment:
            yield folder


def text_of(file: Path) -> str:
    """Return a file's text; empty if it is no regular file. Raise OSError."""
    return file.read_text(encoding="utf-8-sig", errors="replace") if file.is_file() else ""


def ini_path(path: Path, root: Path) -> str:
    """Return a path as a value that is read back unchanged, and that is no bundled example's name."""
    text = os.path.relpath(path, root)
    if not text.isprintable():
        raise UsageError(f"found {text!r}, expected a path without control characters; nothing was written")
    if text == ".":
        return text
    if text.endswith((" ", "\\")):  # an ini file would drop the space, or join the next line
        text += "/"
    return f"./{text}"
