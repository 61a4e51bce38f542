"""Keep out of a stored configuration what git has only encrypted, since CI caches the state directory.

A copy notes git's object instead of such a file. A later night decrypts that with the filter of its own checkout.
"""

import shutil
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import TypedDict

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.checkout import smudge_object
from nomad_testkit.files.git.command import Clone, repository_of
from nomad_testkit.files.git.secret_files import decrypted_among, filtered_id, raw_ids


class Ciphertext(TypedDict):
    """Where git has a file; empty texts if it does not."""

    blob: str
    filter: str


def ciphertext_of(today: Path, content: Path) -> Ciphertext:
    """Find git's object for the `content` of a file of the checkout, or else the one of its index."""
    try:
        clone, name = _place_of(today)
        blob = filtered_id(clone, name, content)
        if not clone.has(blob):  # it is not committed, or the filter's output is salted
            blob = clone.answer("rev-parse", "--verify", "--quiet", f":0:{name}")
        return Ciphertext(blob=blob, filter=clone.filters([name]).get(name, ""))
    except TestkitError:
        return Ciphertext(blob="", filter="")


def decrypt(ciphertext: Ciphertext, today: Path, file: Path) -> bool:
    """Write an earlier version of a file of the checkout, and return whether git could. Raise OSError."""
    blob, driver = ciphertext["blob"], ciphertext["filter"]
    try:
        clone, name = _place_of(today)
    except TestkitError:
        return False
    if not (blob and driver and smudge_object(clone, name, blob, driver, file)):
        return False
    if today.exists():
        shutil.copymode(today, file)
    return True


def plain_texts(copy: Path, top: Path) -> list[Path]:
    """List the files in a copy of `top` that git has only encrypted. Raise TestkitError and OSError."""
    by_repository: dict[Path, dict[str, Path]] = defaultdict(dict)
    for file in _regular(copy.rglob("*")):
        today = (top / file.relative_to(copy)).resolve()
        if repository := repository_of(today.parent):
            by_repository[repository][str(today.relative_to(repository))] = file
    found = []
    for repository, files in by_repository.items():
        clone = Clone(repository)
        suspects = [files[name] for name in decrypted_among(clone, files)]
        # An earlier commit may have such a file as it is.
        found += [file for file, blob in zip(suspects, raw_ids(clone, suspects), strict=True) if not clone.has(blob)]
    return found


def _regular(paths: Iterable[Path]) -> list[Path]:
    return [path for path in paths if path.is_file() and not path.is_symlink()]


def _place_of(file: Path) -> tuple[Clone, str]:
    """Return the repository or submodule of a file, which need not exist, and its path there."""
    real = file.resolve()
    if (top := repository_of(real.parent)) is None:
        raise TestkitError(f"{file} is in no git repository")
    return Clone(top), str(real.relative_to(top))
