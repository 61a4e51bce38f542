"""Write all files of one `init`, or none.

An error or an interrupt removes them. After SIGKILL a journal stays, by which the next `init` removes them.
"""

import hashlib
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from nomad_testkit.errors import TestkitError, UsageError, os_errors_as
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.ownership import inherit_owner
from nomad_testkit.interrupts import deferred
from nomad_testkit.onboarding.ci.layout import Layout

JOURNAL = ".nomad-testkit-init.unfinished"
_DIRECTORY = "directory"
"""Stands in the journal where a file has its checksum."""


class NewFiles:
    """The files that one `init` has written. Each is in the journal before it exists, and appears whole."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.paths: list[Path] = []
        self._root = folder.resolve()
        self._entries: list[tuple[Path, str]] = []

    def write(self, path: Path, content: str | bytes, mode: int = 0o666) -> None:
        """Write a new file, or replace one of these. Raise TestkitError."""
        data = content.encode() if isinstance(content, str) else content
        path = path.parent.resolve() / path.name
        with os_errors_as(TestkitError, f"nothing was written, since {path} cannot be written"):
            self.make_directory(path.parent)
            self._record(path, _checksum(data))
            with os.fdopen(os.open(_part(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
                file.write(data)
            inherit_owner(_part(path))
            _part(path).replace(path)
        if path not in self.paths:
            self.paths.append(path)

    def make_directory(self, path: Path) -> None:
        """Create a directory and what is missing above it. Raise OSError."""
        for folder in reversed([path, *path.parents]):
            if not folder.is_dir():
                self._record(folder, _DIRECTORY)
                folder.mkdir()
                inherit_owner(folder)

    def remove(self) -> None:
        """Remove all that was written."""
        _remove(self._root, self._entries)

    def _record(self, path: Path, checksum: str) -> None:
        self._entries.append((path, checksum))
        if self._root.is_dir():
            with (self._root / JOURNAL).open("a") as journal:
                print(json.dumps([os.path.relpath(path, self._root), checksum]), file=journal)
            inherit_owner(self._root / JOURNAL)


@contextmanager
def new_files(folder: Path) -> Iterator[NewFiles]:
    """Keep the block's files only if it succeeds. First remove those of an `init` that was killed.

    Raise TestkitError, also while another `init` runs in the folder.
    """
    files, root = NewFiles(folder), folder.resolve()
    lock = FileLock(root, create=False)
    with suppress(OSError):  # the folder is new, or its file system has no locks
        if not lock.try_acquire():
            raise UsageError(f"another `nomad-testkit init` is running in {root}; wait for it")
    try:
        with os_errors_as(TestkitError, f"the files of an interrupted `init` in {root} cannot be removed"):
            _remove_leftovers(root)
        yield files
        if files.paths:
            (root / JOURNAL).unlink()
    except BaseException:
        with deferred(lambda line: None), suppress(OSError):  # the journal then stays for the next `init`
            files.remove()
        raise
    finally:
        lock.release()


def _remove_leftovers(root: Path) -> None:
    """If the user has edited one of the files since, all stay, and `init` adds the missing ones as usual."""
    if not os.path.lexists(root / JOURNAL):
        return
    entries, top = [], Layout.of(root).top
    for line in (root / JOURNAL).read_text(errors="replace").splitlines():
        with suppress(ValueError, TypeError):  # the last line may be cut
            name, checksum = json.loads(line)
            path = (root / name).parent.resolve() / Path(name).name
            if path.is_relative_to(top):  # the journal may have come with a clone
                entries.append((path, checksum))
    files = [path for path, checksum in entries if checksum != _DIRECTORY and os.path.lexists(path)]
    if all(path.is_file() and (path, _checksum(path.read_bytes())) in entries for path in files):
        _remove(root, entries)
    else:
        _remove(root, [(_part(path), checksum) for path, checksum in entries if checksum != _DIRECTORY])


def _remove(root: Path, entries: list[tuple[Path, str]]) -> None:
    directories = [path for path, checksum in reversed(entries) if checksum == _DIRECTORY]
    for path, checksum in reversed(entries):
        if checksum != _DIRECTORY:
            for file in filter(os.path.lexists, (path, _part(path))):
                file.unlink()
    (root / JOURNAL).unlink(missing_ok=True)
    for directory in directories:
        with suppress(OSError):  # the user has put something into it
            directory.rmdir()


def _part(path: Path) -> Path:
    return path.with_name(f".{path.name}.unfinished")


def _checksum(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
