"""The packages of Amazon Linux 2023, RHEL 9 and others whose rpm uses SQLite.

With an older database, each file of a package is a change of its own.
"""

import hashlib
import sqlite3
import struct
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from nomad_testkit.amis.mix.packages import Package
from nomad_testkit.amis.mix.tree import Tree

_PLACES = ("/var/lib/rpm/rpmdb.sqlite", "/usr/lib/sysimage/rpm/rpmdb.sqlite")
_TAGS = {
    1000: "name",
    1001: "version",
    1002: "release",
    1035: "digests",
    1037: "flags",
    1044: "source",
    1116: "directory_numbers",
    1117: "basenames",
    1118: "directories",
}
_INT32, _CONFIG = 4, 1
"""A type of the header's values, and the flag of a configuration file."""
_DIGESTS = {32: "md5", 40: "sha1", 64: "sha256", 128: "sha512"}
Header = dict[str, list[Any]]


class Rpm:
    """A `Database`. One name stands for all of its installed versions, as of a kernel."""

    def __init__(self, tree: Tree) -> None:
        self.tree = tree
        file = next((path for path in map(tree.entry_path, _PLACES) if path in tree.entries), "")
        self.files: Collection[str] = (file, f"{file}-wal", f"{file}-shm") if file else ()
        self._file = file
        self._headers: dict[str, dict[int, Header]] = {}
        journal = tree.entries.get(f"{file}-wal")  # rpm empties it when it exits
        if file and tree.entries[file].is_file and not (journal and journal.size):
            with self._opened() as database:
                for number, blob in database.execute("SELECT hnum, blob FROM Packages"):
                    header = _header(blob)
                    self._headers.setdefault(header["name"][0], {})[number] = header
        self.packages: Mapping[str, Package] = {name: _package(list(of.values())) for name, of in self._headers.items()}

    def paths(self, name: str) -> set[str]:
        """Return a package's files."""
        return {path for path, _, _ in self._listed(name)}

    def edited(self, name: str) -> set[str]:
        """Return the configuration files that differ from their digests, or are deleted."""
        edited = set()
        for path, flags, digest in self._listed(name):
            if flags & _CONFIG and len(digest) in _DIGESTS:
                content = self.tree.content(path)
                if content is None or hashlib.new(_DIGESTS[len(digest)], content).hexdigest() != digest:
                    edited.add(path)
        return edited

    def write(self, target: Path, source: Tree, names: Collection[str]) -> None:
        """Write the database. Each of its tables refers to a package by the column ``hnum``."""
        other = Rpm(source)
        with self._opened() as ours, other._opened() as theirs, closing(sqlite3.connect(target)) as mixed:
            ours.backup(mixed)
            listed = mixed.execute("SELECT name FROM sqlite_master WHERE type = 'table' AND sql LIKE '%hnum%'")
            tables = ['"{}"'.format(name.replace('"', '""')) for (name,) in listed]
            (offset,) = mixed.execute("SELECT coalesce(max(hnum), 0) FROM Packages").fetchone()
            for table in tables:
                for number in self._numbers(names):
                    mixed.execute(f"DELETE FROM {table} WHERE hnum = ?", [number])  # noqa: S608 - it is quoted
                for number in other._numbers(names):
                    rows = theirs.execute(f"SELECT * FROM {table} WHERE hnum = ?", [number])  # noqa: S608
                    at = [column[0] for column in rows.description].index("hnum")
                    insert = f"INSERT INTO {table} VALUES ({', '.join('?' for _ in rows.description)})"  # noqa: S608
                    mixed.executemany(insert, ((*row[:at], number + offset, *row[at + 1 :]) for row in rows))
            mixed.commit()

    def _numbers(self, names: Collection[str]) -> list[int]:
        return [number for name in names for number in self._headers.get(name, ())]

    def _listed(self, name: str) -> Iterator[tuple[str, int, str]]:
        for header in self._headers[name].values():
            columns = (header[tag] for tag in ("directory_numbers", "basenames", "flags", "digests"))
            for directory, basename, flags, digest in zip(*columns, strict=False):
                yield self.tree.entry_path(header["directories"][directory] + basename), flags, digest

    @contextmanager
    def _opened(self) -> Iterator[sqlite3.Connection]:
        """Open it as immutable: any other reader writes beside a database, which would change the AMI."""
        uri = f"{self.tree.place(self._file).absolute().as_uri()}?immutable=1"
        try:
            with closing(sqlite3.connect(uri, uri=True)) as database:
                yield database
        except (sqlite3.Error, struct.error, IndexError, ValueError) as error:
            raise OSError(f"{self._file} is not a database of rpm: {error}") from error


def _package(headers: list[Header]) -> Package:
    versions = sorted("-".join([*header["version"], *header["release"]]) for header in headers)
    source = "".join(headers[0]["source"]).rsplit("-", 2)[0]
    return Package(", ".join(versions), source or headers[0]["name"][0])


def _header(blob: bytes) -> Header:
    """Read the needed tags: a header is a count, a size, an index of 16 bytes for each tag, and the values."""
    (count,) = struct.unpack_from(">I", blob)
    header: Header = {name: [] for name in _TAGS.values()}
    values = blob[8 + 16 * count :]
    for tag, kind, offset, length in struct.iter_unpack(">4I", blob[8 : 8 + 16 * count]):
        if tag in _TAGS and kind == _INT32:
            header[_TAGS[tag]] = list(struct.unpack_from(f">{length}I", values, offset))
        elif tag in _TAGS:
            texts = values[offset:].split(b"\0", length)[:length]
            header[_TAGS[tag]] = [text.decode(errors="surrogateescape") for text in texts]
    return header
