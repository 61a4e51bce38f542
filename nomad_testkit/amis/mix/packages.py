"""What the databases of dpkg and rpm have in common."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from nomad_testkit.amis.mix.tree import Tree


@dataclass(frozen=True, slots=True)
class Package:
    """An installed package."""

    version: str
    source: str
    """The package that it was built from; those of one source often need each other."""


class Database(Protocol):
    """The packages of one tree. Methods raise OSError."""

    packages: Mapping[str, Package]
    """By name; empty if the tree has no such database."""
    files: Collection[str]
    """The files that hold the entries of all packages."""

    def paths(self, name: str) -> set[str]:
        """Return the entries of the tree that a package has installed."""

    def edited(self, name: str) -> set[str]:
        """Return the configuration files of a package that are no longer as it has installed them."""

    def write(self, target: Path, source: Tree, names: Collection[str]) -> None:
        """Write the first of `files`, with some packages as another tree has or lacks them."""
