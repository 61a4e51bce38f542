"""The dependency lock file in a run's copy of a configuration."""

from __future__ import annotations

import re
from pathlib import Path

from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.terraform.tool import LOCK_FILE

_HASHES = re.compile(r'^[ \t]*hashes\s*=\s*\[(\s*"[^"]*",?)*\s*\]\n', re.MULTILINE)


def drop_verified_hashes(directory: Path) -> None:
    """Remove the providers' checksums once `init` has verified them; their versions stay locked.

    Otherwise each later command hashes the same cached files again, which takes seconds for the AWS provider.
    """
    file = directory / LOCK_FILE
    if file.is_file():
        replace_private(file, _HASHES.sub("", file.read_text(encoding="utf-8")))
