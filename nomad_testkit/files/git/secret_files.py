"""Recognize the files of a checkout that readers of its repository cannot read."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import SUBMODULE, Clone, repository_of
from nomad_testkit.files.git.lfs import LFS
from nomad_testkit.files.private import private_folder, replace_private

_LIKELY_SECRET = ("*.tfvars", "*.tfvars.json", "*.env", ".env*", "*.pem", "*.key", "id_*", "*credentials")
_CIPHERTEXT = re.compile(
    r"\A(\0GITCRYPT|\$ANSIBLE_VAULT;|Salted__|U2FsdGVkX1|age-encryption\.org/|-----BEGIN (PGP MESSAGE|AGE ENCRYPTED))"
    r"|ENC\[AES256_GCM,data:"
)
"""Of git-crypt, Ansible Vault, OpenSSL, age, GnuPG and SOPS."""
_LIST = ".git/nomad-testkit-decrypted.json"
"""Names the decrypted files of a directory that `check_out` has written, which git knows nothing about."""


def is_likely_secret(file: Path) -> bool:
    """Return whether a file is of a kind that teams keep out of git."""
    return any(file.match(pattern) for pattern in _LIKELY_SECRET)


def decrypted_files(top: Path) -> set[Path]:
    """Return the files of a checkout and its submodules that git has only encrypted. Raise TestkitError and OSError."""
    if (top / _LIST).is_file():
        return {top / name for name in json.loads((top / _LIST).read_text())}
    clone = Clone(top)
    entries = clone.entries()
    found = {top / name for name in decrypted_among(clone, {name: top / name for name in entries})}
    for name, (mode, _) in entries.items():
        if mode == SUBMODULE and (top / name / ".git").exists():
            found |= decrypted_files(top / name)
    return found


def decrypted_near(folder: Path) -> set[Path]:
    """Return `decrypted_files` of the checkout that has a directory; none if git cannot tell. Raise OSError."""
    top = repository_of(folder)
    try:
        return decrypted_files(top) if top else set()
    except TestkitError:
        return set()


def decrypted_digests(folder: Path) -> frozenset[str]:
    """Return the SHA-256 of each of `decrypted_near`, by which its copies can be recognized. Raise OSError."""
    return frozenset(hashlib.sha256(file.read_bytes()).hexdigest() for file in decrypted_near(folder) if file.is_file())


def list_decrypted(top: Path, files: Iterable[Path]) -> None:
    """Make `decrypted_files` return some files of a directory that is no real checkout. Raise OSError."""
    private_folder(top / ".git")
    replace_private(top / _LIST, json.dumps(sorted(str(file.relative_to(top)) for file in files)))


def decrypted_among(clone: Clone, files: Mapping[str, Path]) -> list[str]:
    """List the paths of a clone for which a file has what git would store only encrypted. Raise as `decrypted_files`.

    Any filter but that of LFS may encrypt. Without a filter, a tool such as SOPS may have decrypted a file in place.
    """
    files = {name: file for name, file in files.items() if file.is_file() and not file.is_symlink()}
    entries, filters = clone.entries(), clone.filters(list(files))
    touched = set(
        clone.git(*clone.without_filters(), "diff-files", "--name-only", "--ignore-submodules", "-z").split("\0")
    )
    suspects = [name for name in files if filters.get(name) != LFS and (name in filters or name in touched)]
    raw = raw_ids(clone, [files[name] for name in suspects])
    found = []
    for name, own in zip(suspects, raw, strict=True):
        blob = entries[name][1] if name in entries else ""
        if own != blob and (name in filters or _is_encrypted_only_in_git(clone, blob, files[name])):
            found.append(name)
    return found


def _is_encrypted_only_in_git(clone: Clone, blob: str, file: Path) -> bool:
    if not _CIPHERTEXT.search(clone.answer("cat-file", "blob", blob)):
        return False
    return not _CIPHERTEXT.search(file.read_text(errors="replace"))


def raw_ids(clone: Clone, files: Iterable[Path]) -> list[str]:
    """Return the id that each file would have in git without any conversion. Raise TestkitError."""
    escaped = (str(file).replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n") for file in files)
    paths = "".join(f'"{path}"\n' for path in escaped)
    return clone.git("hash-object", "--no-filters", "--stdin-paths", stdin=paths).split()


def filtered_id(clone: Clone, name: str, file: Path) -> str:
    """Return the id that `git add` would give a file at a path, and store nothing; empty if its filter fails."""
    return clone.answer("hash-object", f"--path={name}", "--", str(file))
