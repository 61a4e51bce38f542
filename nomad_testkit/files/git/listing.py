"""List the files of a checkout, with those of its submodules and of the repositories that lie in it."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import git


@dataclass(frozen=True)
class Listing:
    """The files and links that git does not ignore, relative to the checkout's top."""

    tracked: set[str]
    untracked: set[str]


def listing_of(top: Path) -> Listing:
    """Ask git. Raise TestkitError."""
    found = Listing(_names(top, "--cached"), _names(top, "--others", "--exclude-standard"))
    for name in (*found.tracked, *found.untracked):
        if os.path.exists(f"{top}/{name}/.git") and not (top / name).is_symlink():  # noqa: PTH110 - never raises
            try:
                inner = listing_of(top / name)
            except TestkitError:  # such as the copy of a submodule, without its repository
                continue
            found.tracked.update(f"{name}/{one}" for one in inner.tracked)
            found.untracked.update(f"{name}/{one}" for one in inner.untracked)
    return found


def _names(top: Path, *options: str) -> set[str]:
    names = git(top, "ls-files", "-z", *options).split("\0")[:-1]
    return {name.removesuffix("/") for name in names}
