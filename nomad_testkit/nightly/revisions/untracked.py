"""Copy a configuration without its untracked and decrypted files, which may be secret: CI caches the state directory.

A copy lists them instead. A later night borrows them from its own checkout, and reports those that have changed.
"""

import os
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import git, is_likely_secret, repository_of
from nomad_testkit.files.git.secret_files import decrypted_files, list_decrypted
from nomad_testkit.files.scratch import is_scratch
from nomad_testkit.files.state import state_path
from nomad_testkit.nightly.revisions.encrypted import Ciphertext, ciphertext_of, decrypt
from nomad_testkit.provision.terraform.workspace import _left_out
from nomad_testkit.results.values import digest

_BY_PRODUCTS = {"__pycache__", ".pytest_cache", ".terraform", "nomad-testkit.tar.zst", "nomad-testkit.unpacked"}
"""What Python, Terraform and the bundled workflows leave in a checkout."""
_READ_UNASKED = (".tf", ".tofu", ".tfvars", ".tf.json", ".tofu.json", ".tfvars.json")


@dataclass
class Withheld:
    """The files that a copy leaves out, by their paths."""

    files: dict[str, str] = field(default_factory=dict)
    """Those that Terraform may read, and all encrypted ones, have a checksum."""
    encrypted: dict[str, Ciphertext] = field(default_factory=dict)

    def add_encrypted(self, name: str, top: Path, content: Path) -> None:
        """Note where git has the `content` of a file of `top`. Raise OSError."""
        self.files[name], self.encrypted[name] = _checksum(content), ciphertext_of(top / name, content)


def copy_tracked(top: Path, parts: Iterable[Path], copy: Path) -> Withheld:
    """Copy some files and directories of `top`, and return the files left out. Raise OSError."""
    (tracked, decrypted), withheld = _tracked_files(top), []

    def is_tracked(file: Path) -> bool:
        if tracked is None:
            return not is_likely_secret(file)
        return file.resolve() in tracked and file.resolve() not in decrypted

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
    found = Withheld()
    for name in withheld:
        is_input = name.name.endswith(_READ_UNASKED) or any(part in code for part in name.parts)
        if (top / name).resolve() in decrypted:
            found.add_encrypted(str(name), top, top / name)
        else:
            found.files[str(name)] = _checksum(top / name) if is_input else ""
    return found


def files_in(path: Path) -> Iterator[Path]:
    """Yield a file, or the files of a directory that a run would copy."""
    todo = [path]
    while todo:
        path = todo.pop()
        with suppress(PermissionError, FileNotFoundError):  # a run could not read it either
            if path.is_file():
                yield path
            elif path.is_dir() and path.resolve() != state_path().resolve():  # CI may keep it in its checkout
                names = sorted(entry.name for entry in path.iterdir() if not is_scratch(entry.name))
                left_out = _left_out(str(path), names)
                todo += [path / name for name in reversed(names) if name not in left_out]


def borrow(withheld: Mapping[str, str], top: Path, copy: Path) -> list[str]:
    """Link the files that a copy is missing to today's in `top`, and list those that have changed. Raise OSError."""
    for name in withheld:
        if (top / name).exists() and not os.path.lexists(copy / name):
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            (copy / name).symlink_to(top / name)
    return sorted(name for name, checksum in withheld.items() if checksum and checksum != _checksum(top / name))


def complete(withheld: Withheld, top: Path, copy: Path) -> list[str]:
    """Give a copy the files that it has left out, and return a note for each that is not as it was. Raise OSError."""
    restored = []
    for name, ciphertext in withheld.encrypted.items():
        checksum, file = withheld.files[name], copy / name
        if checksum != _checksum(top / name) and decrypt(ciphertext, top / name, file):
            if _checksum(file) == checksum:
                restored.append(name)
            else:  # that night had an uncommitted edit
                file.unlink()
    if withheld.encrypted:
        list_decrypted(copy, [copy / name for name in withheld.encrypted])
    changed = borrow({name: one for name, one in withheld.files.items() if name not in restored}, top, copy)
    kinds = {name: "encrypted" if name in withheld.encrypted else "untracked" for name in changed}
    return [f"the {kind} {name} has changed; the upgrade has today's on both sides" for name, kind in kinds.items()]


def _checksum(file: Path) -> str:
    return digest(file.read_bytes().decode("latin-1")) if file.is_file() else "none"


def _tracked_files(folder: Path) -> tuple[set[Path] | None, set[Path]]:
    """Return the files of the repository that has a directory, or None outside of one, and the decrypted ones."""
    if (top := repository_of(folder)) is None:
        return None, set()
    try:
        names = git(top, "ls-files", "-z", "--recurse-submodules").split("\0")
        return {top / name for name in names if name}, decrypted_files(top)
    except TestkitError:
        return set(), set()


def is_by_product(top: Path, file: str) -> bool:
    """Return whether an untracked file is from a tool, or in a virtual environment."""
    path = Path(file)
    if _BY_PRODUCTS.intersection(path.parts) or any(map(is_scratch, path.parts)):
        return True
    return any(os.path.exists(top / folder / "pyvenv.cfg") for folder in (path, *path.parents[:-1]))  # noqa: PTH110
