"""Write files, and make folders, that only their owner can read, whatever the umask."""

import os
from pathlib import Path

from nomad_testkit.files.ownership import return_to_caller

ARTIFACTS = "nomad-artifacts"


def owner_only(path: str | os.PathLike[str], flags: int) -> int:
    """Open a file for its owner alone; for the `opener` of `open`.

    An existing file that others could read is narrowed before anything is written.

    >>> with open("key", "w", opener=owner_only) as file:
    ...     file.write("secret")
    6
    """
    descriptor = os.open(path, flags | os.O_CLOEXEC, 0o600)
    os.fchmod(descriptor, 0o600)
    return_to_caller(Path(path))
    return descriptor


def write_private(path: Path, content: str | bytes, *, errors: str = "strict") -> None:
    """Write a file that only its owner can read, in place of what it held. Raises OSError."""
    data = content.encode(errors=errors) if isinstance(content, str) else content
    with open(path, "wb", opener=owner_only) as file:
        file.write(data)


def create_private(path: Path, content: str | bytes) -> None:
    """Write a new file that only its owner can read. Raises FileExistsError if it is there."""
    data = content.encode() if isinstance(content, str) else content
    with open(path, "xb", opener=owner_only) as file:
        file.write(data)


def replace_private(path: Path, content: str, *, errors: str = "strict") -> None:
    """Write a file that only its owner can read, so that a reader sees the old or the new content, never a part."""
    part = path.with_name(f"{path.name}.{os.getpid()}.part")
    try:
        write_private(part, content, errors=errors)
        part.replace(path)
    finally:
        part.unlink(missing_ok=True)


def private_folder(path: Path) -> Path:
    """Make a folder, and what is missing above it, for their owner alone; existing ones stay. Raises OSError."""
    for folder in reversed([path, *path.parents]):  # the mode of Path.mkdir is not that of the parents it makes
        if not folder.is_dir():
            folder.mkdir(mode=0o700, exist_ok=True)
            return_to_caller(folder)
            if folder.name == ARTIFACTS:  # it has the hosts' logs, and is usually in a repository
                write_private(folder / ".gitignore", "*\n")
    return path


def sync_folder(path: Path) -> None:
    """Write the names in a folder to disk: only then a new file in it survives a crash."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
