"""Give the copy of a checkout its own git directory, in which HEAD, the branches and the index stay as they are now."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import Clone

_COPIED_FILES = ("HEAD", "index", "packed-refs", "shallow", "config", "config.worktree")
_COPIED_DIRECTORIES = ("refs", "reftable", "info")
_LEFT_OUT = re.compile(r"objects|commondir|gitdir|worktrees|logs|.*_HEAD|.*\.lock")
_CORE = {
    "core.bare": "false",
    "core.worktree": "..",
    "core.fsmonitor": "false",
    "core.checkstat": "minimal",
    "core.trustctime": "false",
}
"""A copied file has the time and the size of its original, but not its inode."""
_ABOUT_FILES = r"^(core|filter|attr)\."
"""The settings by which git converts, compares and ignores files."""


def freeze(top: Path, copy: Path, linked: Sequence[str]) -> None:
    """Create it. Only what the user has edited looks changed; `linked` is not copied. Raise TestkitError, OSError."""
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
    _read_files_alike(clone, frozen)
    _hide_links(clone, frozen, linked)
    with suppress(TestkitError):  # such as a filter that fails, in the user's directory too
        # The copy has other targets in its absolute links, and no __pycache__.
        if edited := _edited(frozen):
            _assume_unchanged(frozen, edited - _edited(clone))


def _configure(clone: Clone, folder: Path) -> None:
    """Keep the files that are included only for the user's directory, such as the one with CI's token."""
    origins = clone.answer("config", "--local", "--includes", "--show-origin", "--name-only", "--list", "-z")
    files = dict.fromkeys(clone.top / origin.removeprefix("file:") for origin in origins.split("\0")[:-1:2])
    includes = "".join(f"[include]\npath = {json.dumps(str(file), ensure_ascii=False)}\n" for file in list(files)[1:])
    core = "".join(f"{key.removeprefix('core.')} = {value}\n" for key, value in _CORE.items())
    for name, more in (("config", includes), ("config.worktree", "")):
        if (folder / name).exists():
            with (folder / name).open("a") as config:
                config.write(f"\n{more}[core]\n{core}")


def _read_files_alike(clone: Clone, frozen: Clone) -> None:
    """Add what the user's or the system's configuration sets only for the user's directory, such as core.autocrlf."""
    wanted, found = (dict(one.config("--get-regexp", _ABOUT_FILES)) for one in (clone, frozen))
    for key, value in wanted.items():
        if found.get(key) != value and key not in _CORE:
            frozen.git("config", "--local", "--add", key, value)


def _hide_links(clone: Clone, frozen: Clone, linked: Sequence[str]) -> None:
    if not linked:
        return
    (frozen.top / ".git/info").mkdir(exist_ok=True)
    with (frozen.top / ".git/info/exclude").open("a", errors="surrogateescape") as exclude:
        exclude.writelines("\n/" + re.sub(r"[\\*?\[ ]", r"\\\g<0>", name) for name in linked)
    links = set(linked)
    tracked = {name for name in frozen.entries() if _is_below(name, links)}
    if tracked:
        _assume_unchanged(frozen, tracked - _edited(clone))


def _edited(clone: Clone) -> set[str]:
    """List the tracked files that differ from the index."""
    lines = clone.git("status", "--porcelain", "--no-renames", "-uno", "-z").split("\0")[:-1]
    return {line[3:] for line in lines if line[1] != " "}


def _assume_unchanged(frozen: Clone, names: set[str]) -> None:
    paths = "".join(f"{name}\0" for name in names)
    frozen.git("-c", "core.splitIndex=false", "update-index", "--assume-unchanged", "-z", "--stdin", stdin=paths)


def _is_below(name: str, paths: set[str]) -> bool:
    while name and name not in paths:
        name = name.rpartition("/")[0]
    return bool(name)
