"""The files, settings and acceptances of a project: in its working tree, and in a commit."""

from __future__ import annotations

import os
import re
import secrets
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache, cached_property
from pathlib import Path

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import UsageError
from nomad_testkit.files.git import check_out, git
from nomad_testkit.files.git.secret_files import list_decrypted
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.review.reach import Reach
from nomad_testkit.nightly.revisions.untracked import files_in, is_by_product
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import accepted_file, read_accepted
from nomad_testkit.runs.run import state_path
from nomad_testkit.settings.ini_files import KEYS, OWN_INI, read_keys

_LINK, _SUBMODULE = "120000", "160000"


@dataclass(frozen=True)
class Tree:
    """One version of a repository."""

    files: Mapping[str, str]
    """Git's mode and id of each file, by its path."""
    keys: Mapping[str, object] = field(repr=False)
    """The content of the ini files."""
    acceptances: Sequence[Accepted]
    has_own_settings: bool = True
    """False for a commit from before `init`, which gets today's."""


@dataclass(frozen=True)
class Repository:
    """A project's checkout. Methods raise TestkitError and OSError."""

    top: Path
    project: Project
    reaches: Mapping[str, Reach]
    unavailable: dict[str, str] = field(default_factory=dict)
    """The files and submodules in reach that `check_out` could not write as the working tree has them, and why."""

    def working_tree(self) -> Tree:
        """Return what a commit of all changes and untracked files would have, as far as it is in reach."""
        names = [name for name, mode in self._present.items() if any(self.parts_with(name, mode))]
        with scratch_folder() as scratch:
            # It computes the ids as `git add` would, but stores no object.
            options = ["-c", "core.splitIndex=false", "update-index", "--add", "--remove", "--info-only", "-z"]
            git(self.top, *options, "--stdin", stdin="".join(f"{name}\0" for name in names), index=scratch / "index")
            files = _entries(git(self.top, "ls-files", "--stage", "-z", index=scratch / "index"))
        for name in (name for name in files if files[name].startswith(_SUBMODULE)):
            if git(self.top / name, "status", "--porcelain"):
                files[name] += secrets.token_hex()  # it equals no other version
        return Tree(files, _keys_of(self.project.ini_files), read_accepted(accepted_file(Path.cwd())))

    def at(self, commit: str) -> Tree:
        """Return the tree of a commit."""
        files = _entries(git(self.top, "ls-tree", "-r", "-z", commit))
        with scratch_folder() as scratch:

            def earlier(file: Path) -> Path:
                if not file.is_relative_to(self.top):
                    return file
                name = os.path.relpath(file.resolve(), self.top)
                if name in files:
                    (scratch / file.name).write_text(git(self.top, "cat-file", "blob", f"{commit}:{name}"))
                return scratch / file.name

            # The branch may repair what cannot be read.
            keys: dict[str, object] = {}
            acceptances: list[Accepted] = []
            with suppress(UsageError):
                keys = _keys_of(map(earlier, self._ini_files))
            with suppress(UsageError):
                acceptances = read_accepted(earlier(accepted_file(Path.cwd())))
        today = _keys_of(self.project.ini_files)
        if KEYS.keys().isdisjoint(keys) and not KEYS.keys().isdisjoint(today):
            return Tree(files, today, acceptances, has_own_settings=False)
        return Tree(files, keys, acceptances)

    def parts_with(self, name: str, entry: str = "") -> Iterator[str]:
        """Yield the parts of the project that may read a file; `entry` begins with its mode."""
        if name in self._read_apart:
            return
        path = self.top / name
        # A link gives its target a second name.
        aliases = [str(link / path.relative_to(to)) for link, to in self._links.items() if path.is_relative_to(to)]
        for part, reach in self.reaches.items():
            if any(map(reach.enters if entry.startswith((_LINK, _SUBMODULE)) else reach.has, (name, *aliases))):
                yield part

    @cached_property
    def ignored(self) -> list[str]:
        """The files in reach that git ignores, such as secret var files. Both sides of a review get today's."""
        names = self._others("--ignored", "--directory")  # which may be as large as node_modules
        entered = [name for name in names if any(reach.enters(name) for reach in self.reaches.values())]
        files = sorted({file for name in entered for file in files_in(self.top / name)})
        return [name for file in files if any(self.parts_with(name := str(file.relative_to(self.top))))]

    def check_out(self, commit: str, folder: Path) -> Path:
        """Write a commit with all that git does not have for it into a directory, and return its top."""
        top = folder / self.top.name
        written = check_out(self.top, commit, top)
        list_decrypted(top, written.decrypted)  # it also marks the top, with a directory .git
        for path, why in written.unavailable.items():
            name = str(path.relative_to(top))
            if any(self.parts_with(name, _SUBMODULE if path.is_dir() else "")):
                self.unavailable[name] = why
        borrowed = [self.top / name for name in self.ignored if not os.path.lexists(top / name)]
        if not self.at(commit).has_own_settings:
            borrowed += [file for file in self.project.ini_files if file.is_relative_to(self.top)]
        for file in borrowed:
            copy = top / file.relative_to(self.top)
            if copy.resolve().is_relative_to(top):  # a link of that commit may lead anywhere
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(file, copy)
        for neighbour in self.top.parent.iterdir():  # for settings such as ../secrets.tfvars
            if neighbour != self.top:
                (folder / neighbour.name).symlink_to(neighbour)
        return top

    @cached_property
    def _ini_files(self) -> list[Path]:
        """Today's, and one that the branch may have deleted."""
        return [*self.project.ini_files, Path.cwd() / OWN_INI]

    @cached_property
    def _read_apart(self) -> set[str]:
        """The files whose meaning is compared instead of their text."""
        return {os.path.relpath(file, self.top) for file in (*self._ini_files, accepted_file(Path.cwd()))}

    @cached_property
    def _present(self) -> dict[str, str]:
        tracked = _entries(git(self.top, "ls-files", "--stage", "-z"))
        untracked = {name: _LINK if (self.top / name).is_symlink() else "" for name in self._others()}
        return {name: entry for name, entry in (tracked | untracked).items() if _is_entry(self.top / name)}

    @cached_property
    def _links(self) -> dict[Path, Path]:
        links = [name for name in self._present if (self.top / name).is_symlink()]
        return {Path(name): Path(os.path.realpath(self.top / name)) for name in links}  # `resolve` raises for a loop

    def _others(self, *options: str) -> Iterator[str]:
        """Yield the untracked files, without what tools and nights leave."""
        places = self.project.places
        own = [path.resolve() for path in (places.artifacts, places.report, places.junit, state_path(), Cache().root)]
        is_left_over = cache(lambda folder: is_by_product(self.top, folder))
        for name in git(self.top, "ls-files", "--others", "--exclude-standard", "-z", *options).split("\0")[:-1]:
            path = self.top / name
            if is_left_over(str(Path(name).parent)) or any(map(path.is_relative_to, own)):
                continue
            if not is_by_product(self.top, name):
                yield name.removesuffix("/")


def _is_entry(path: Path) -> bool:
    return path.is_symlink() or path.is_file() or (path / ".git").exists()


def _entries(listing: str) -> dict[str, str]:
    """Read the output of ``ls-tree`` or ``ls-files --stage``."""
    found = re.findall(r"(\d{6}) (?:[a-z]+ )?([0-9a-f]+)(?: \d)?\t([^\0]+)\0", listing)
    return {name: f"{mode} {id}" for mode, id, name in found}


def _keys_of(files: Iterable[Path]) -> dict[str, object]:
    keys: dict[str, object] = {}
    for file in filter(Path.is_file, files):
        keys = (read_keys(file) or {}) | keys
    return keys
