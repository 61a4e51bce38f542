"""The packages of Debian and Ubuntu."""

import hashlib
import re
from collections.abc import Collection, Mapping
from pathlib import Path

from nomad_testkit.amis.mix.packages import Package
from nomad_testkit.amis.mix.tree import Tree

_STATUS, _INFO = "/var/lib/dpkg/status", "/var/lib/dpkg/info"


class Dpkg:
    """A `Database`. A second architecture of a package is named like ``libc6:i386``."""

    def __init__(self, tree: Tree) -> None:
        self.tree = tree
        self.files: Collection[str] = (_STATUS,)
        stanzas = [stanza.strip("\n") for stanza in tree.text(_STATUS).split("\n\n") if _field(stanza, "Package")]
        native = next((_field(one, "Architecture") for one in stanzas if _field(one, "Package") == "dpkg"), "")
        self._stanzas: dict[str, str] = {}
        for stanza in stanzas:
            name, architecture = _field(stanza, "Package"), _field(stanza, "Architecture")
            is_foreign = native and architecture not in (native, "all")
            self._stanzas[f"{name}:{architecture}" if is_foreign else name] = stanza
        self.packages: Mapping[str, Package] = {name: _package(stanza) for name, stanza in self._stanzas.items()}

    def paths(self, name: str) -> set[str]:
        """Return a package's files, and its scripts and lists in the database."""
        stanza = self._stanzas[name]
        stems = {f"{_INFO}/{name}", f"{_INFO}/{_field(stanza, 'Package')}:{_field(stanza, 'Architecture')}"}
        listed = [line for stem in stems for line in self.tree.text(f"{stem}.list").splitlines()]
        own = [path for path in self.tree.children(_INFO) if path.rpartition(".")[0] in stems]
        return {*own, *map(self.tree.entry_path, listed)}

    def edited(self, name: str) -> set[str]:
        """Return the conffiles that differ from their checksums, or are deleted."""
        edited = set()
        for listed, digest in re.findall(r"(?m)^ (/.+) ([0-9a-f]{32})\b", self._stanzas[name]):
            path = self.tree.entry_path(listed)
            content = self.tree.content(path)
            if content is None or hashlib.md5(content, usedforsecurity=False).hexdigest() != digest:
                edited.add(path)
        return edited

    def write(self, target: Path, source: Tree, names: Collection[str]) -> None:
        """Write the file ``status``."""
        stanzas = {name: stanza for name, stanza in self._stanzas.items() if name not in names}
        stanzas |= {name: stanza for name, stanza in Dpkg(source)._stanzas.items() if name in names}
        target.write_bytes("".join(f"{stanzas[name]}\n\n" for name in sorted(stanzas)).encode(errors="surrogateescape"))


def _package(stanza: str) -> Package:
    version, state = _field(stanza, "Version"), _field(stanza, "Status").rpartition(" ")[2]
    source = _field(stanza, "Source").partition(" ")[0] or _field(stanza, "Package")
    return Package(version if state == "installed" else f"{version} ({state})", source)


def _field(stanza: str, name: str) -> str:
    found = re.search(rf"(?m)^{name}: *(.*)", stanza)
    return found[1] if found else ""
