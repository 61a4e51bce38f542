"""Read a user's git repository."""

from __future__ import annotations

import os
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.files.scratch import scratch_folder

_SECONDS = 120.0
_OF_HOOKS = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")
"""In a hook of git these name its repository, whichever directory is meant."""
_LIKELY_SECRET = ("*.tfvars", "*.tfvars.json", "*.env", ".env*", "*.pem", "*.key", "id_*", "*credentials")


def git(folder: Path, *arguments: str, index: Path | None = None, stdin: str = "") -> str:
    """Run git without writing to the repository, and return its output. Raise TestkitError."""
    # As root in CI, git would refuse a checkout that another user owns.
    options = ["--no-optional-locks", "-c", "safe.directory=*", "-c", "core.fsmonitor=false", "-C", str(folder)]
    environment = {name: value for name, value in os.environ.items() if name not in _OF_HOOKS}
    if index:
        environment["GIT_INDEX_FILE"] = str(index)
    return programs.run("git", *options, *arguments, seconds=_SECONDS, env=environment, stdin=stdin)


def repository_of(folder: Path) -> Path | None:
    """Return the top of the checkout that has a directory."""
    return next((place for place in (folder, *folder.parents) if (place / ".git").exists()), None)


def check_out(repository: Path, commit: str, folder: Path) -> None:
    """Write the files of a commit into a directory, with its submodules that are checked out. Raise TestkitError."""
    with scratch_folder() as scratch:
        whole = ["-c", "core.sparseCheckout=false", "-c", "core.splitIndex=false"]
        git(repository, *whole, "read-tree", commit, index=scratch / "index")
        git(repository, *whole, "checkout-index", "--all", f"--prefix={folder}/", index=scratch / "index")
    for entry in git(repository, "ls-tree", "-r", "-z", commit).split("\0"):
        facts, _, path = entry.partition("\t")
        if " commit " in facts and (repository / path / ".git").exists():
            check_out(repository / path, facts.split()[-1], folder / path)


def is_likely_secret(file: Path) -> bool:
    """Return whether a file is of a kind that teams keep out of git."""
    return any(file.match(pattern) for pattern in _LIKELY_SECRET)
