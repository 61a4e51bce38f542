"""The versions of providers and modules that `init` has chosen, and how a copy gets the same ones again."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import git
from nomad_testkit.files.private import replace_private
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.provision.terraform.config.module_tree import GENERATED, Module
from nomad_testkit.provision.terraform.tool import LOCK_FILE

PROVIDER, MODULE = "provider ", "module "
"""How the names of versions begin."""
_LOCKED = re.compile(r'provider "([^"]+)" \{\s*version\s*=\s*"([^"]+)".*?\n\}\n?', re.DOTALL)
_OVERRIDE = f"{GENERATED}modules_override.tf.json"
_COMMIT = re.compile("[0-9a-f]{40}")


def versions_in(directory: Path) -> dict[str, str]:
    """Return those of an initialized configuration; the version of a module from git is its commit."""
    found = {PROVIDER + address: version for address, version in _LOCKED.findall(_lock_of(directory))}
    index = directory / ".terraform/modules/modules.json"
    for entry in json.loads(index.read_text())["Modules"] if index.exists() else ():
        download = directory / ".terraform/modules" / entry["Key"]
        if entry.get("Version"):
            found[MODULE + entry["Key"]] = entry["Version"]
        elif entry["Key"] and (download / ".git").exists() and not download.is_symlink():
            with suppress(TestkitError):
                found[MODULE + entry["Key"]] = git(download, "rev-parse", "HEAD").strip()
    return found


def pin_versions(directory: Path, versions: Mapping[str, str]) -> None:
    """Make `init` choose these versions in a copy. What a downloaded module calls follows its own constraints."""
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
    for module in Module.read(directory).walk():
        calls = {}
        for name in {block.labels[0] for block in module.of_kind("module")} - module.children.keys():
            key = ".".join([*module.prefix.split(".")[1::2], name])
            if pinned := versions.get(MODULE + key):
                calls[name] = _pinned_call(unquoted(str(module.merged("module", name).get("source"))), pinned)
        if calls:
            replace_private(module.folder / _OVERRIDE, json.dumps({"module": calls}))


def pinned_source(folder: Path, name: str) -> str:
    """Return the source that `pin_versions` has given a call in a module; empty if it has not."""
    calls = json.loads((folder / _OVERRIDE).read_text())["module"] if (folder / _OVERRIDE).exists() else {}
    return str(calls.get(name, {}).get("source", ""))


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
