"""Make obstacles of Terraform's errors: each once, with all its places."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.onboarding.obstacles.review import Review
from nomad_testkit.words import limited

_MOST_ERRORS = 20
_NO_FILE = re.compile(
    r'no\s+file\s+exists\s+at\s+"?(.+?)"?;|open\s+(\S+):\s+no\s+such\s+file|archive\s+missing\s+\w+:\s+([^\n]+)',
    re.DOTALL,
)
_PLACE = re.compile(r"on (.+? line \d+)")
_OF_A_PLACE = re.compile(r"\s+(on .+ line \d+|with |\d+:|[├│])")


def without_missing_files(review: Review, folder: Path, errors: Sequence[str]) -> list[str]:
    """List the files that some errors miss as one obstacle, and return the other errors."""
    places: dict[Path, list[str]] = {}
    for error in errors:
        for spellings in _NO_FILE.findall(error):
            text = os.path.expanduser("".join(spellings).replace("\n", " "))  # noqa: PTH111 - it never raises
            places.setdefault(Path(os.path.normpath(folder / text)), []).extend(_PLACE.findall(error))
    if places:
        review.add_paths("terraform-paths", folder, {path: ", ".join(dict.fromkeys(places[path])) for path in places})
    return [error for error in errors if not _NO_FILE.search(error)]


def each_once(errors: Sequence[str]) -> str:
    """Return errors as one text, in which those with the same words are one."""
    by_words: dict[str, list[str]] = {}
    for error in errors:
        words = [line for line in error.splitlines() if not _OF_A_PLACE.match(line)]
        by_words.setdefault("\n".join(words), []).append(error)
    texts = []
    for alike in by_words.values():
        others = list(dict.fromkeys(_PLACE.findall("\n".join(alike))))[1:]
        texts.append(f"{alike[0]}\n  also on {', '.join(others)}" if others else alike[0])
    return "\n".join(limited(texts, _MOST_ERRORS, " errors"))
