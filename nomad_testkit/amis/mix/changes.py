"""Divide the difference between two trees into changes: a package is one, and so is any other file."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit.amis.mix.dpkg import Dpkg
from nomad_testkit.amis.mix.packages import Database
from nomad_testkit.amis.mix.rpm import Rpm
from nomad_testkit.amis.mix.tree import Tree, differing, same_content
from nomad_testkit.ec2.machines import container_storage

STORAGE = f"/{container_storage.STORAGE}"
"""A host takes its container images from one layer, so they cannot be mixed."""
DATABASES: tuple[Callable[[Tree], Database], ...] = (Dpkg, Rpm)
_ACCOUNTS = ("/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow")
_MOST_REMOVED_APART = 10
"""A removed directory with more entries is one change: a proof takes trials for each file that has to be gone."""


@dataclass(frozen=True, slots=True)
class Change:
    """What a mix takes from one AMI or from the other, as a whole."""

    name: str
    """A path, or the name of a package."""
    paths: frozenset[str] = field(compare=False, repr=False)
    """The entries that differ."""
    versions: tuple[str | None, str | None] | None = None
    """Of a package: the old one and the new one, None where it is not installed."""
    source: str = ""
    """Of a package: the one that it was built from."""
    role: str = ""
    """The name of its AMI in a set."""

    @property
    def is_package(self) -> bool:
        """Whether it is a package with its files."""
        return self.versions is not None


@dataclass(frozen=True)
class Difference:
    """Two trees and all their changes."""

    old: Tree
    new: Tree
    changes: tuple[Change, ...]
    secret_digests: frozenset[str] = field(default=frozenset(), repr=False)
    """The SHA-256 of the files of which no line may be shown, in either version."""
    published: frozenset[str] = field(default=frozenset(), repr=False)
    """The lines that the diff of the team's repository has too."""

    @classmethod
    def between(cls, old_root: Path, new_root: Path, role: str = "") -> Difference:
        """Compare two root directories. Raise OSError."""
        old, new = Tree(old_root), Tree(new_root)
        left = differing(old, new)
        changes: list[Change] = []
        # Each of these takes its paths out of `left`.
        for group in (_whole_trees, _packages, _removed_trees, _renumbered):
            changes += group(old, new, left)
        # A directory that only one tree has comes and goes with its content.
        left -= {path for path in old.entries.keys() ^ new.entries.keys() if old.children(path) or new.children(path)}
        changes += [Change(path, frozenset([path])) for path in sorted(left)]
        return cls(old, new, tuple(replace(change, role=role) for change in changes))


def _take(left: set[str], paths: set[str]) -> frozenset[str]:
    taken = frozenset(paths & left)
    left -= taken
    return taken


def _whole_trees(old: Tree, new: Tree, left: set[str]) -> Iterator[Change]:
    """Yield the container images, and each directory that replaces a file or a link, or is replaced by one."""
    in_both = sorted(left & old.entries.keys() & new.entries.keys())
    for path in (STORAGE, *(path for path in in_both if old.has_directory(path) != new.has_directory(path))):
        if paths := _take(left, {path, *old.below(path), *new.below(path)}):
            yield Change(path, paths)


def _packages(old: Tree, new: Tree, left: set[str]) -> Iterator[Change]:
    for read in DATABASES:
        before, after = read(old), read(new)
        names = sorted(before.packages.keys() | after.packages.keys())
        changed = [name for name in names if before.packages.get(name) != after.packages.get(name)]
        if not (changed and before.packages and after.packages):
            continue
        _take(left, {*before.files, *after.files})  # a mix writes its own
        for name in changed:
            having = [database for database in (before, after) if name in database.packages]
            paths = {path for database in having for path in database.paths(name)}
            # What the template has done to a configuration file or to a shared directory is not the package's doing.
            paths -= {path for database in having for path in database.edited(name)}
            paths -= {path for path in paths if old.has_directory(path) and new.has_directory(path)}
            was, now = (one.packages[name].version if name in one.packages else None for one in (before, after))
            yield Change(name, _take(left, paths), (was, now), having[-1].packages[name].source)


def _removed_trees(old: Tree, new: Tree, left: set[str]) -> Iterator[Change]:
    """Yield each large directory that is gone with all of its content."""
    for path in sorted(left - new.entries.keys()):
        if path in left and len(left.intersection(old.below(path))) > _MOST_REMOVED_APART:
            yield Change(path, _take(left, {path, *old.below(path)}))


def _renumbered(old: Tree, new: Tree, left: set[str]) -> Iterator[Change]:
    """Yield the accounts with the files whose owner only has another number, as after a package added a user first."""
    paths = set()
    for path in left & old.entries.keys() & new.entries.keys():
        before, after = old.entries[path], new.entries[path]
        has_other_ids = before != after and replace(before, uid=after.uid, gid=after.gid) == after
        if has_other_ids and old.owner(path) == new.owner(path) and same_content(old, new, path):
            paths.add(path)
    if paths:
        yield Change(_ACCOUNTS[0], _take(left, {*paths, *_ACCOUNTS}))
