"""Leave what root writes into a user's directory to that user, who has to read, commit and delete it."""

import os
import stat
from contextlib import suppress
from pathlib import Path

lazy from nomad_testkit.files.state import state_path


def inherit_owner(*paths: Path) -> None:
    """Give each of some new paths, in their order, the owner of its directory."""
    for path in paths:
        _own_like(path, path.parent.stat())


def return_to_caller(path: Path) -> None:
    """Give a private path to the user behind sudo, if its directory is theirs. The state directory stays root's."""
    caller = os.environ.get("SUDO_UID")
    if caller is None or caller != str(path.parent.stat().st_uid):
        return

    if not path.resolve().is_relative_to(state_path().resolve()):
        inherit_owner(path)


def user_folder(path: Path) -> None:
    """Create a directory and what is missing above it, each with the owner of the one above. Raise OSError."""
    for folder in reversed([path, *path.parents]):
        if not folder.is_dir():
            folder.mkdir(exist_ok=True)
            inherit_owner(folder)


def replace_user_file(path: Path, text: str) -> None:
    """Write a file of a repository, whole or not at all. An existing one keeps its owner and mode. Raise OSError."""
    part = path.with_name(f"{path.name}.{os.getpid()}.part")
    existing = path.stat() if path.exists() else None
    try:
        with part.open("x") as file:
            os.fchmod(file.fileno(), stat.S_IMODE(existing.st_mode) if existing else 0o600)
            file.write(text)
        _own_like(part, existing or path.parent.stat())
        part.replace(path)
    finally:
        part.unlink(missing_ok=True)


def _own_like(path: Path, model: os.stat_result) -> None:
    with suppress(OSError):  # only root may, and some file systems have no owners
        os.lchown(path, model.st_uid, model.st_gid)
