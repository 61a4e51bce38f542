"""The lines that a reader of a repository sees in its diff."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from nomad_testkit.files.git.command import answer, repository_of
from nomad_testkit.files.git.secret_files import decrypted_near, is_likely_secret


class EditedLine(NamedTuple):
    """A line that was added or removed."""

    file: str
    number: int
    """In the new version; for a removed line, that of the line before it or in its place."""
    signed: str


def edited_lines(folder: Path, commit: str) -> Iterator[EditedLine]:
    """Yield those of the tracked files since a commit; none if git cannot tell."""
    if not (since := re.match(r"[0-9a-f]{7,64}", commit)):
        return
    # Not `git diff`, which would rewrite the index.
    patch = answer(folder, "-c", "core.quotePath=false", "diff-index", "--patch", "--unified=0", since[0], "--")
    for part in re.split(r"(?m)^diff --git ", patch):
        head, *hunks = re.split(r"(?m)^@@ -\S+ \+", part)
        if not (file := re.search(r"(?m)^(?:--- a|\+\+\+ b)/([^\t\n]+)", head)):
            continue
        for hunk in hunks:
            position, *lines = hunk.split("\n")
            number = max(int(re.split("[, ]", position)[0]), 1)
            for line in filter(None, lines):
                yield EditedLine(file[1], number, line)
                if line.startswith("+"):
                    number += 1


def published_lines(folder: Path, commit: str) -> frozenset[str]:
    """Return the stripped `edited_lines`, but not those of a file that may be secret. Raise OSError."""
    top, decrypted = repository_of(folder) or folder, decrypted_near(folder)
    lines = list(edited_lines(folder, commit))
    secret = {file for file in {line.file for line in lines} if top / file in decrypted or is_likely_secret(top / file)}
    return frozenset(line.signed[1:].strip() for line in lines if line.file not in secret)
