"""List the files that git tracks in a checkout, with those of its submodules."""

import os
from pathlib import Path

from nomad_testkit.files.git.command import SUBMODULE, Clone


def tracked_files(top: Path) -> set[str]:
    """Return their paths, relative to the checkout's top. Raise TestkitError."""
    entries = Clone(top).entries()
    found = set(entries)
    # Unlike --recurse-submodules, this also enters a repository that .gitmodules does not list.
    for name, (mode, _) in entries.items():
        if mode == SUBMODULE and os.path.exists(top / name / ".git"):  # noqa: PTH110 - never raises
            found.update(f"{name}/{inner}" for inner in tracked_files(top / name))
    return found
