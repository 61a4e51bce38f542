"""Install each provider once for all copies of a night's configurations.

`init` hashes every provider that it installs, which takes seconds for that of AWS. The first one notes what it has
installed, in a file that all processes of the night know. A later one that would choose the same package is told to
leave that provider alone, and the copy gets a link instead.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.tool import LOCK_FILE
from nomad_testkit.provision.terraform.versions import Locked, locked_in

_INSTALLED = ".terraform/providers"
_UNMANAGED = "TF_REATTACH_PROVIDERS"
"""`init` installs none of these: https://developer.hashicorp.com/terraform/plugin/debugging. It connects to none."""
_NOWHERE = {"Protocol": "grpc", "Addr": {"Network": "unix", "String": "/dev/null"}}
_notes: list[Path] = []


@contextmanager
def providers_shared(note: Path) -> Iterator[None]:
    """Share the providers of each `init` in a block with all processes that name the same file."""
    _notes.append(note)
    try:
        yield
    finally:
        _notes.remove(note)


def shared_note() -> Path | None:
    """Return the file of `providers_shared`; None outside its block."""
    return _notes[-1] if _notes else None


@dataclass(frozen=True)
class Installed:
    """A provider that an `init` has installed, and what has decided its version."""

    address: str
    version: str
    configuration: str
    """A checksum of the files of all modules, and of the locked versions."""
    asked: str
    """Its block in the lock file before that `init`; empty without one."""
    locked: str
    """Its block afterwards."""
    packages: Mapping[str, str]
    """The directory in the provider cache, by platform."""

    def fits(self, configuration: str, own: Locked | None) -> bool:
        """Return whether `init` would choose this package for a copy, and would verify nothing new."""
        if own is None:
            return not self.asked and configuration == self.configuration
        return own.version == self.version and (own.block == self.asked or not own.has_hashes)


class Installation:
    """One `init` of a copy. Its caller holds the lock of the provider cache, which also guards the note."""

    def __init__(self, directory: Path, environment: Mapping[str, str], *, may_reuse: bool) -> None:
        self._directory, self._asked = directory, locked_in(directory)
        self._note = None if _UNMANAGED in environment else shared_note()
        self._configuration = ""
        self._reused: dict[str, Installed] = {}
        if self._note and (root := Module.read(directory, installed=True)).is_complete:
            self._configuration = _checksum(root, self._asked)
        else:
            self._note = None
        if may_reuse and not (directory / _INSTALLED).exists():
            for one in self._known():
                if one.fits(self._configuration, self._asked.get(one.address)) and _is_cached(one):
                    self._reused.setdefault(one.address, one)

    @property
    def reused(self) -> list[str]:
        """The addresses of the providers that `init` leaves alone."""
        return list(self._reused)

    @property
    def environment(self) -> dict[str, str]:
        """The variables that `init` needs in addition."""
        return {_UNMANAGED: json.dumps(dict.fromkeys(self._reused, _NOWHERE))} if self._reused else {}

    def complete(self) -> None:
        """Once `init` has succeeded, add the providers that it has left alone, and note the others. Raise OSError."""
        if self._note is None:
            return
        locked = locked_in(self._directory)
        new = [self._installed(address, one) for address, one in locked.items() if address not in self._reused]
        known = [*self._known(), *(one for one in new if one.packages)]
        replace_private(self._note, json.dumps(list(map(asdict, known))))
        if not self._reused:
            return
        blocks = {address: one.block for address, one in locked.items()}
        for one in self._reused.values():
            blocks[one.address] = one.locked
            folder = self._directory / _INSTALLED / one.address / one.version
            folder.mkdir(parents=True)
            for platform, package in one.packages.items():
                (folder / platform).symlink_to(package)
        replace_private(self._directory / LOCK_FILE, "\n".join(blocks.values()))

    def _known(self) -> Sequence[Installed]:
        if self._note is None or not self._note.exists():
            return []
        return [Installed(**one) for one in json.loads(self._note.read_text())]

    def _installed(self, address: str, locked: Locked) -> Installed:
        # A package that is no link into the cache ends with its copy.
        links = filter(Path.is_symlink, (self._directory / _INSTALLED / address / locked.version).glob("*"))
        packages = {link.name: str(link.parent / link.readlink()) for link in links}
        asked = self._asked[address].block if address in self._asked else ""
        return Installed(address, locked.version, self._configuration, asked, locked.block, packages)


def _is_cached(provider: Installed) -> bool:
    return all(Path(package).is_dir() for package in provider.packages.values())


def _checksum(root: Module, asked: Mapping[str, Locked]) -> str:
    files = [
        (module.prefix, file.name, hashlib.sha256(file.read_bytes()).hexdigest())
        for module in root.walk()
        for file in source_files(module.folder)
    ]
    # OpenTofu also honours the version that is locked for a provider's address in Terraform's registry.
    versions = {address: locked.version for address, locked in asked.items()}
    return hashlib.sha256(json.dumps([files, versions], sort_keys=True).encode()).hexdigest()
