"""Give the copy of a checkout its own git directory, in which HEAD, the branches and the index stay as they are now."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import Clone

_COPIED_FILES = ("HEAD", "index", "packed-refs", "shallow", "config", "config.worktree")
_COPIED_DIRECTORIES = ("refs", "reftable", "info")
_LEFT_OUT = re.compile(r"objects|commondir|gitdir|worktrees|logs|.*_HEAD|.*\.lock")
_CORE = "[core]\nbare = false\nworktree = ..\nfsmonitor = false\ncheckStat = minimal\ntrustctime = false\n"
"""A copied file has the time and the size of its original, but not its inode."""


def freeze(top: Path, copy: Path, linked: Sequence[str]) -> None:
    """Create it. The `linked` paths are not copied, and must not look changed. Raise TestkitError and OSError."""
    clone, folder = Clone(top), copy / ".git"
    try:
        own, common = (top / line for line in clone.git("rev-parse", "--git-dir", "--git-common-dir").splitlines())
    except TestkitError:  # git is missing, or cannot read this checkout either
        folder.symlink_to(top / ".git")
        return
    commit = clone.answer("rev-parse", "--verify", "--quiet", "HEAD")
    folder.mkdir(mode=0o700)
    # A linked worktree has some entries of its own.
    for name, entry in {one.name: one for place in (common, own) for one in place.iterdir()}.items():
        if name in _COPIED_FILES:
            shutil.copy2(entry, folder / name)
        elif name in _COPIED_DIRECTORIES:
            shutil.copytree(common / name if (common / name).is_dir() else entry, folder / name)
        elif not _LEFT_OUT.fullmatch(name):
            (folder / name).symlink_to(entry)
    # What a partial clone fetches goes here, and not into the user's directory.
    (folder / "objects/info").mkdir(parents=True)
    (folder / "objects/info/alternates").write_text(f"{common.resolve()}/objects\n")
    _configure(clone, folder)
    frozen = Clone(copy)
    if commit and frozen.answer("rev-parse", "HEAD") != commit:  # a reftable has the HEAD of the main worktree
        frozen.git("-c", "core.hooksPath=/dev/null", "update-ref", "--no-deref", "HEAD", commit)
    _hide_links(clone, frozen, linked)


def _configure(clone: Clone, folder: Path) -> None:
    """Keep the files that are included only for the user's directory, such as the one with CI's token."""
    origins = clone.answer("config", "--local", "--includes", "--show-origin", "--name-only", "--list", "-z")
    files = dict.fromkeys(clone.top / origin.removeprefix("file:") for origin in origins.split("\0")[:-1:2])
    includes = "".join(f"[include]\npath = {json.dumps(str(file), ensure_ascii=False)}\n" for file in list(files)[1:])
    for name, more in (("config", includes), ("config.worktree", "")):
        if (folder / name).exists():
            with (folder / name).open("a") as config:
                config.write(f"\n{more}{_CORE}")


def _hide_links(clone: Clone, frozen: Clone, linked: Sequence[str]) -> None:
    if not linked:
        return
    (frozen.top / ".git/info").mkdir(exist_ok=True)
    with (frozen.top / ".git/info/exclude").open("a", errors="surrogateescape") as exclude:
        exclude.writelines("\n/" + re.sub(r"[\\*?\[ ]", r"\\\g<0>", name) for name in linked)
    links = set(linked)
    tracked = {name for name in frozen.entries() if _is_below(name, links)}
    if not tracked:
        return
    edited = {line[3:] for line in clone.git("status", "--porcelain", "--no-renames", "-uno", "-z").split("\0")}
    names = "".join(f"{name}\0" for name in tracked - edited)
    frozen.git("-c", "core.splitIndex=false", "update-index", "--assume-unchanged", "-z", "--stdin", stdin=names)


def _is_below(name: str, paths: set[str]) -> bool:
    while name and name not in paths:
        name = name.rpartition("/")[0]
    return bool(name)
