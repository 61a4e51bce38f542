"""Copy a configuration without its untracked files, which may be secret: CI caches the state directory.

A copy lists them instead. A later night borrows them from its own checkout, and reports those that have changed.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import git, is_likely_secret, repository_of
from nomad_testkit.files.state import state_path
from nomad_testkit.provision.terraform.workspace import _left_out
from nomad_testkit.results.values import digest

_BY_PRODUCTS = {"__pycache__", ".pytest_cache", ".terraform", "nomad-testkit.tar.zst", "nomad-testkit.unpacked"}
"""What Python, Terraform and the bundled workflows leave in a checkout."""
_READ_UNASKED = (".tf", ".tofu", ".tfvars", ".tf.json", ".tofu.json", ".tfvars.json")


def copy_tracked(top: Path, parts: Iterable[Path], copy: Path) -> dict[str, str]:
    """Copy some files and directories of `top`, and return the files left out. Raise OSError.

    Those that Terraform may read have a checksum.
    """
    tracked, withheld = _tracked_files(top), []

    def is_tracked(file: Path) -> bool:
        if tracked is None:
            return not is_likely_secret(file)
        return file.resolve() in tracked

    for file in {file for part in parts for file in files_in(part)}:
        place = copy / file.relative_to(top)
        place.parent.mkdir(parents=True, exist_ok=True)
        if is_tracked(file):
            shutil.copy2(file, place)
        else:
            withheld.append(file.relative_to(top))
    sources = [
        file for file in (*copy.rglob("*"), *(top / name for name in withheld)) if file.name.endswith(_READ_UNASKED)
    ]
    code = "".join(file.read_text(errors="replace") for file in sources if file.is_file())
    checksums = {}
    for name in withheld:
        is_input = name.name.endswith(_READ_UNASKED) or any(part in code for part in name.parts)
        checksums[str(name)] = _checksum(top / name) if is_input else ""
    return checksums


def files_in(path: Path) -> Iterator[Path]:
    """Yield a file, or the files of a directory that a run would copy."""
    if path.is_file():
        yield path
    elif path.is_dir() and path != state_path().resolve():  # CI may keep the state directory in its checkout
        names = sorted(entry.name for entry in path.iterdir())
        left_out = _left_out(str(path), names)
        yield from (file for name in names if name not in left_out for file in files_in(path / name))


def borrow(withheld: Mapping[str, str], top: Path, copy: Path) -> list[str]:
    """Link the files that a copy is missing to today's in `top`, and list those that have changed. Raise OSError."""
    for name in withheld:
        if (top / name).exists() and not os.path.lexists(copy / name):
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            (copy / name).symlink_to(top / name)
    return sorted(name for name, checksum in withheld.items() if checksum and checksum != _checksum(top / name))


def _checksum(file: Path) -> str:
    return digest(file.read_bytes().decode("latin-1")) if file.is_file() else "none"


def _tracked_files(folder: Path) -> set[Path] | None:
    """Return the files of the repository that has a directory; None outside of one."""
    if (top := repository_of(folder)) is None:
        return None
    try:
        return {top / name for name in git(top, "ls-files", "-z", "--recurse-submodules").split("\0") if name}
    except TestkitError:
        return set()


def changed_untracked(names: Iterable[str]) -> list[str]:
    """Return a note for each file that `borrow` has listed."""
    return [f"the untracked {name} has changed; the rollout has today's on both sides" for name in names]


def is_by_product(top: Path, file: str) -> bool:
    """Return whether an untracked file is from a tool, or in a virtual environment."""
    path = Path(file)
    if _BY_PRODUCTS.intersection(path.parts):
        return True
    return any(os.path.exists(top / folder / "pyvenv.cfg") for folder in (path, *path.parents[:-1]))  # noqa: PTH110
