"""Find the content of a pointer of Git LFS on this machine. Its own filter would ask the server, and write hooks."""

import hashlib
import re
from pathlib import Path

from nomad_testkit.files.git.command import Clone

LFS = "lfs"
"""The name of its filter."""
_LONGEST_POINTER = 1024
_POINTER = re.compile(
    rb"version https://(?:git-lfs|hawser)\.github\.com/spec/v1\s.*?\boid sha256:([0-9a-f]{64})\s", re.DOTALL
)


def pointer_in(file: Path) -> str:
    """Return the checksum that a pointer names; empty for any other file. Raise OSError."""
    is_small = file.is_file() and file.stat().st_size <= _LONGEST_POINTER
    found = _POINTER.match(file.read_bytes()) if is_small else None
    return found[1].decode() if found else ""


def store_of(clone: Clone) -> Path:
    """Return the directory with the objects that a clone has fetched. Raise TestkitError."""
    common = clone.top / clone.git("rev-parse", "--git-common-dir").removesuffix("\n")
    return common / (clone.answer("config", "lfs.storage") or "lfs") / "objects"


def content_of(checksum: str, store: Path, today: Path) -> Path | None:
    """Return a file with a checksum: the stored object, or else the file of the working tree. Raise OSError."""
    stored = store / checksum[:2] / checksum[2:4] / checksum
    if stored.is_file():
        return stored
    if not today.is_file():
        return None
    with today.open("rb") as content:
        return today if hashlib.file_digest(content, "sha256").hexdigest() == checksum else None
