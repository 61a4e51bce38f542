"""The temporary directories of the configurations that a night starts from.

They have untracked and decrypted files, so they are not in the state directory, which CI caches.
"""

from __future__ import annotations

import atexit
from contextlib import ExitStack
from pathlib import Path

from nomad_testkit.files.scratch import scratch_folder

_folders = ExitStack()


def start_folder() -> Path:
    """Return a new one, which lasts until `remove_start_folders` or the end of this process."""
    return _folders.enter_context(scratch_folder())


@atexit.register
def remove_start_folders() -> None:
    """Remove all of them."""
    _folders.close()
