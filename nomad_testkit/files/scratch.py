"""Temporary directories that do not pile up after SIGKILL."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from nomad_testkit.files.locks import FileLock

_PREFIX = "nomad-testkit-scratch-"


@contextmanager
def scratch_folder(parent: Path | None = None) -> Iterator[Path]:
    """Yield a private temporary directory. If this process is killed, the next caller or `sweep` removes it."""
    remove_abandoned(parent)
    while True:
        folder = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=parent)).resolve()
        lock = FileLock(folder, create=False)
        # Until it is locked, another process may take it for abandoned.
        with suppress(FileNotFoundError):
            if lock.try_acquire():
                break
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        lock.release()


def remove_abandoned(parent: Path | None = None) -> None:
    """Remove this user's directories whose process has died."""
    for folder in Path(parent or tempfile.gettempdir()).glob(f"{_PREFIX}*"):
        lock = FileLock(folder, create=False)
        with suppress(OSError):
            if not folder.is_symlink() and folder.stat().st_uid == os.geteuid() and lock.try_acquire():
                shutil.rmtree(folder, ignore_errors=True)
        lock.release()


def is_scratch(name: str) -> bool:
    """Return whether a directory has the name of one, of any process."""
    return name.startswith(_PREFIX)
