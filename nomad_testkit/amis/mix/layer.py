"""Write the layer of overlayfs that applies some changes to a tree."""

import os
import stat
from collections.abc import Collection
from itertools import batched
from pathlib import Path

from nomad_testkit.amis.mix.changes import DATABASES, STORAGE, Change
from nomad_testkit.amis.mix.tree import Tree, parents
from nomad_testkit.programs import run

_FILES_A_COMMAND = 500


def write_layer(folder: Path, below: Tree, source: Tree, changes: Collection[Change]) -> None:
    """Create a layer above the tree `below` that makes some changes as they are in `source`.

    A directory that only one tree has comes and goes with its content. Raise OSError and TestkitError.
    """
    chosen = {path for change in changes for path in change.paths}
    if any(change.name == STORAGE for change in changes):
        chosen |= {STORAGE, *source.below(STORAGE)}
    chosen |= {parent for path in chosen for parent in parents(path) if parent not in source.entries}
    placed = chosen & source.entries.keys()
    gone = {path for path in chosen - placed if chosen.issuperset(below.below(path)) and path != STORAGE}

    packages = {change.name for change in changes if change.is_package}
    databases = [read(below) for read in DATABASES] if packages else []
    databases = [database for database in databases if database.packages]
    written = {}
    for database in databases:
        file, *journals = database.files
        written[file] = database
        gone |= below.entries.keys() & journals

    files = {path for path in placed if not source.has_directory(path)}
    # What replaces or hides a directory hides its content, too.
    covering = gone | files | {STORAGE}
    whiteouts = {path for path in gone if covering.isdisjoint(parents(path))}
    directories = {"/", *(placed - files), *(chosen & {STORAGE})}
    directories |= {parent for path in (*placed, *whiteouts, *written) for parent in parents(path)}

    def place(path: str) -> Path:
        return folder / path.lstrip("/")

    for path in sorted(directories):
        place(path).mkdir()
    _copy(sorted(files), source, folder)
    for path, database in written.items():
        database.write(place(path), source, packages)
        _copy_attributes(below, path, place(path))
    for path in whiteouts:  # after the databases, which use their journals
        os.mknod(place(path), stat.S_IFCHR, 0)
    # A host sees the attributes of the topmost directory.
    for path in directories:
        _copy_attributes(source if path in placed or not below.has_directory(path) else below, path, place(path))


def _copy(paths: list[str], source: Tree, folder: Path) -> None:
    """Copy files with all their attributes. A hard link would change the inodes of the stored AMI."""
    for batch in batched((f".{path}" for path in paths), _FILES_A_COMMAND, strict=False):
        run("cp", "--archive", "--reflink=auto", "--parents", "--target-directory", folder, *batch, cwd=source.root)


def _copy_attributes(tree: Tree, path: str, target: Path) -> None:
    entry, status = tree.entries[path], tree.place(path).lstat()
    os.chown(target, entry.uid, entry.gid)
    for name in os.listxattr(target):
        if name.startswith(("user.", "system.posix_acl")):
            os.removexattr(target, name)
    target.chmod(stat.S_IMODE(entry.mode))
    for name, value in entry.xattrs:
        os.setxattr(target, name, value)
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))
