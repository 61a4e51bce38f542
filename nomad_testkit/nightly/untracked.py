"""Copy a configuration without its untracked files, which may be secret: CI caches the state directory.

A copy lists them instead. A later night borrows them from its own checkout, and reports those that have changed.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.errors import TestkitError
from nomad_testkit.provision.terraform.workspace import _left_out
from nomad_testkit.results.values import digest

_LIKELY_SECRET = ("*.tfvars", "*.tfvars.json", "*.env", ".env*", "*.pem", "*.key", "id_*", "*credentials")
"""What counts as untracked outside of a git repository."""
_READ_UNASKED = (".tf", ".tofu", ".tfvars", ".tf.json", ".tofu.json", ".tfvars.json")


def copy_tracked(top: Path, copy: Path) -> dict[str, str]:
    """Copy a directory, and return the files left out; those that Terraform may read have a checksum. Raise OSError."""
    tracked, withheld = _tracked_files(top), []

    def is_tracked(file: Path) -> bool:
        if tracked is None:
            return not any(file.match(pattern) for pattern in _LIKELY_SECRET)
        return file.resolve() in tracked

    def copy_file(source: str, destination: str) -> None:
        if is_tracked(Path(source)):
            shutil.copy2(source, destination)
        else:
            withheld.append(Path(source).relative_to(top))

    shutil.copytree(top, copy, ignore=_left_out, copy_function=copy_file)
    sources = [
        file for file in (*copy.rglob("*"), *(top / name for name in withheld)) if file.name.endswith(_READ_UNASKED)
    ]
    code = "".join(file.read_text(errors="replace") for file in sources if file.is_file())
    checksums = {}
    for name in withheld:
        is_input = name.name.endswith(_READ_UNASKED) or any(part in code for part in name.parts)
        checksums[str(name)] = _checksum(top / name) if is_input else ""
    return checksums


def borrow(withheld: Mapping[str, str], top: Path, copy: Path) -> list[str]:
    """Link the files that a copy is missing to today's in `top`, and list those that have changed. Raise OSError."""
    for name in withheld:
        if (top / name).exists():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            (copy / name).symlink_to(top / name)
    return sorted(name for name, checksum in withheld.items() if checksum and checksum != _checksum(top / name))


def _checksum(file: Path) -> str:
    return digest(file.read_bytes().decode("latin-1")) if file.is_file() else "none"


def _tracked_files(folder: Path) -> set[Path] | None:
    """Return the files of the repository that has a directory; None outside of one."""
    # As root in CI, git would refuse a checkout that another user owns.
    git = ["git", "-c", "safe.directory=*", "-c", "core.fsmonitor=false", "-C"]
    try:
        top = programs.run(*git, str(folder), "rev-parse", "--show-toplevel").removesuffix("\n")
        listed = programs.run(*git, top, "ls-files", "-z", "--recurse-submodules")
    except TestkitError:
        is_repository = any((place / ".git").exists() for place in (folder, *folder.parents))
        return set() if is_repository else None
    return {Path(top, name) for name in listed.split("\0") if name}
