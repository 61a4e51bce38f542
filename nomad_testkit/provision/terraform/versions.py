"""The versions of providers and modules that `init` has chosen, and how a copy gets the same ones again."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import git
from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.terraform.config.module_tree import GENERATED, Module
from nomad_testkit.provision.terraform.tool import LOCK_FILE

PROVIDER, MODULE = "provider ", "module "
"""How the names of versions begin."""
_LOCKED = re.compile(r'provider "([^"]+)" \{\s*version\s*=\s*"([^"]+)".*?\n\}\n?', re.DOTALL)
_HASHES = re.compile(r'^[ \t]*hashes\s*=\s*\[(\s*"[^"]*",?)*\s*\]\n', re.MULTILINE)
_OVERRIDE = f"{GENERATED}modules_override.tf.json"
_COMMIT = re.compile("[0-9a-f]{40}")


class _Call(NamedTuple):
    folder: Path
    name: str
    key: str
    """As in modules.json, such as ``cluster.servers``."""
    source: str


class Locked(NamedTuple):
    """A provider in a lock file."""

    version: str
    block: str

    @property
    def has_hashes(self) -> bool:
        """Whether `init` verifies its package."""
        return "hashes" in self.block


def locked_in(directory: Path) -> dict[str, Locked]:
    """Return the providers in a configuration's lock file, by address."""
    return {match[1]: Locked(match[2], match[0].strip() + "\n") for match in _LOCKED.finditer(_lock_of(directory))}


def versions_in(directory: Path) -> dict[str, str]:
    """Return those of an initialized configuration; the version of a module from git is its commit."""
    found = {PROVIDER + address: version for address, version in _LOCKED.findall(_lock_of(directory))}
    index = directory / ".terraform/modules/modules.json"
    entries = json.loads(index.read_text())["Modules"] if index.exists() else []
    # `init` clones a repository once, and copies it without `.git` for all later calls.
    commits = {}
    for entry in entries:
        download = directory / ".terraform/modules" / entry["Key"]
        if entry["Key"] and not entry.get("Version") and (download / ".git").exists() and not download.is_symlink():
            with suppress(TestkitError):
                commits[_package(entry["Source"])] = git(download, "rev-parse", "HEAD").strip()
    for entry in entries:
        if version := entry.get("Version") or commits.get(_package(entry["Source"])):
            found[MODULE + entry["Key"]] = version
    return found


def pin_versions(directory: Path, versions: Mapping[str, str]) -> None:
    """Make `init` choose these versions in a copy, for its providers and the calls in its own modules."""
    if not versions:
        return
    blocks = {(match[1], match[2]): match[0] for match in _LOCKED.finditer(_lock_of(directory))}
    lock = []
    for name, version in versions.items():
        if name.startswith(PROVIDER):
            address = name.removeprefix(PROVIDER)
            # The team's own entry has checksums.
            lock.append(blocks.get((address, version), f'provider "{address}" {{\n  version = "{version}"\n}}\n'))
    replace_private(directory / LOCK_FILE, "\n".join(lock))
    pin_calls(Module.read(directory).walk(), versions)


def drop_verified_hashes(directory: Path) -> None:
    """Remove the providers' checksums once `init` has verified them; their versions stay locked.

    Otherwise each later command hashes the same cached files again, which takes seconds for the AWS provider.
    """
    file = directory / LOCK_FILE
    if file.is_file():
        replace_private(file, _HASHES.sub("", file.read_text()))


def pin_calls(modules: Iterable[Module], versions: Mapping[str, str]) -> bool:
    """Give the calls in some modules their versions, and return whether that has changed a file."""
    calls = [call for module in modules for call in _remote_calls(module)]
    pins = {call: versions.get(MODULE + call.key, "") for call in calls}
    # Release 0.7 has stored a commit only for the first call of each repository.
    commits = {_package(call.source): pin for call, pin in pins.items() if _COMMIT.fullmatch(pin)}
    overrides: dict[Path, dict[str, dict[str, str]]] = {}
    for call in calls:
        if pin := pins[call] or commits.get(_package(call.source)):
            overrides.setdefault(call.folder / _OVERRIDE, {})[call.name] = _pinned_call(call.source, pin)
    texts = {file: json.dumps({"module": pinned}, sort_keys=True) for file, pinned in overrides.items()}
    changed = [file for file, text in texts.items() if not file.exists() or file.read_text() != text]
    for file in changed:
        replace_private(file, texts[file])
    return bool(changed)


def pinned_source(folder: Path, name: str) -> str:
    """Return the source that `pin_versions` has given a call in a module; empty if it has not."""
    calls = json.loads((folder / _OVERRIDE).read_text())["module"] if (folder / _OVERRIDE).exists() else {}
    return str(calls.get(name, {}).get("source", ""))


def _remote_calls(module: Module) -> Iterator[_Call]:
    for name, source in module.calls().items():
        if not source.startswith(("./", "../")):
            yield _Call(module.folder, name, ".".join([*module.prefix.split(".")[1::2], name]), source)


def _package(source: str) -> str:
    """Return the address of what is downloaded for a source.

    >>> _package("git::https://example.com/infra.git//modules/group?ref=main")
    'git::https://example.com/infra.git?ref=main'
    """
    place, mark, query = source.partition("?")
    scheme, separator, path = place.rpartition("://")
    return scheme + separator + path.partition("//")[0] + mark + query


def _pinned_call(source: str, version: str) -> dict[str, str]:
    if not _COMMIT.fullmatch(version):
        return {"source": source, "version": version}
    place, _, query = source.partition("?")
    # A shallow clone can only have a branch or a tag.
    others = [part for part in query.split("&") if part and not part.startswith(("ref=", "depth="))]
    return {"source": f"{place}?{'&'.join([*others, f'ref={version}'])}"}


def _lock_of(directory: Path) -> str:
    file = directory / LOCK_FILE
    return file.read_text(errors="replace") if file.is_file() else ""
