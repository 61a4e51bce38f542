"""The files of a stored AMI. An image is not trusted, so no link in it is followed on this machine."""

import os
import posixpath
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

_BLOCK = 2**20
_MOST_LINKS = 40


@dataclass(frozen=True, slots=True)
class Entry:
    """All that a host can tell about a file, but for its content and its times."""

    mode: int
    """With the file's type."""
    uid: int
    gid: int
    size: int = 0
    """Of a regular file."""
    link: str = ""
    device: int = 0
    xattrs: tuple[tuple[str, bytes], ...] = ()
    """They hold capabilities and ACLs."""

    @property
    def is_directory(self) -> bool:
        """Whether it is a directory, and no link to one."""
        return stat.S_ISDIR(self.mode)

    @property
    def is_file(self) -> bool:
        """Whether it is a regular file."""
        return stat.S_ISREG(self.mode)


class Tree:
    """A root directory. Paths are absolute, as a host sees them. Methods raise OSError."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.entries = {"/": _entry(str(root))}
        self._children: dict[str, list[str]] = {}
        pending = ["/"]
        while pending:
            parent = pending.pop()
            paths = self._children[parent] = [posixpath.join(parent, one.name) for one in self.place(parent).iterdir()]
            for path in paths:
                self.entries[path] = _entry(f"{root}{path}")
                if self.entries[path].is_directory:
                    pending.append(path)
        self._users = self._names("/etc/passwd")
        self._groups = self._names("/etc/group")

    def place(self, path: str) -> Path:
        """Return where an entry is on this machine."""
        return self.root / path.lstrip("/")

    def has_directory(self, path: str) -> bool:
        """Return whether a path is a directory."""
        return path in self._children

    def children(self, path: str) -> list[str]:
        """List the entries of a directory; anything else has none."""
        return self._children.get(path, [])

    def below(self, path: str) -> Iterator[str]:
        """Yield all entries below a path."""
        for child in self.children(path):
            yield child
            yield from self.below(child)

    def content(self, path: str) -> bytes | None:
        """Read a regular file; None if the path is anything else."""
        entry = self.entries.get(path)
        return self.place(path).read_bytes() if entry and entry.is_file else None

    def text(self, path: str) -> str:
        """Read a regular file without losing a byte; empty if the path is anything else."""
        return (self.content(path) or b"").decode(errors="surrogateescape")

    def resolved(self, path: str) -> str:
        """Return the path to which a host's links lead, whether or not it exists."""
        done, rest, links = "/", path.split("/"), 0
        while rest and links < _MOST_LINKS:
            step = posixpath.normpath(posixpath.join(done, rest.pop(0)))
            entry = self.entries.get(step)
            if entry and entry.link:
                links += 1
                rest = [*entry.link.split("/"), *rest]
                done = "/" if entry.link.startswith("/") else done
            else:
                done = step
        return done

    def entry_path(self, path: str) -> str:
        """Return the entry that a path names: a package may list /bin/sh, which is in /usr/bin."""
        parent, name = posixpath.split(path)
        return posixpath.join(self.resolved(parent), name)

    def owner(self, path: str) -> str:
        """Return the names of an entry's user and group, or their numbers."""
        entry = self.entries[path]
        return f"{self._users.get(entry.uid, entry.uid)}:{self._groups.get(entry.gid, entry.gid)}"

    def _names(self, table: str) -> dict[int, str]:
        rows = [line.split(":") for line in self.text(table).splitlines()]
        return {int(row[2]): row[0] for row in reversed(rows) if len(row) > 2 and row[2].isdecimal()}


def differing(old: Tree, new: Tree) -> set[str]:
    """Return the paths whose presence, attributes or content differ. Raise OSError."""
    return {
        path
        for path in old.entries.keys() | new.entries.keys()
        if old.entries.get(path) != new.entries.get(path) or not same_content(old, new, path)
    }


def same_content(old: Tree, new: Tree, path: str) -> bool:
    """Compare a path that both trees have. Times prove nothing: a reproducible build gives all files the same."""
    if old.entries[path].size != new.entries[path].size:
        return False
    if not old.entries[path].size or old.place(path).samefile(new.place(path)):  # stored AMIs share files
        return True
    with old.place(path).open("rb") as first, new.place(path).open("rb") as second:
        while block := first.read(_BLOCK):
            if block != second.read(_BLOCK):
                return False
    return True


def parents(path: str) -> Iterator[str]:
    """Yield the directories above a path, the nearest first.

    >>> list(parents("/etc/nomad.d/a.hcl"))
    ['/etc/nomad.d', '/etc', '/']
    """
    while path != "/":
        path = posixpath.dirname(path)
        yield path


def _entry(place: str) -> Entry:
    status = os.lstat(place)
    names = sorted(os.listxattr(place, follow_symlinks=False))
    return Entry(
        status.st_mode,
        status.st_uid,
        status.st_gid,
        size=status.st_size if stat.S_ISREG(status.st_mode) else 0,
        link=str(os.readlink(place)) if stat.S_ISLNK(status.st_mode) else "",  # noqa: PTH115 - Path would normalize it
        device=status.st_rdev,
        xattrs=tuple((name, os.getxattr(place, name, follow_symlinks=False)) for name in names),
    )
