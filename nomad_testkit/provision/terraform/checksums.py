"""Let `init` use the provider cache as far as a lock file's checksums allow.

A lock file has `zh:` for the zip file of every platform, but `h1:`, which alone verifies an unpacked provider, only for
the platform that wrote it (https://github.com/hashicorp/terraform/issues/29958). On any other, `init` downloads the
provider, and adds its `h1:`. A user keeps that in the lock file; a copy is thrown away, so the cache keeps it.
Otherwise each run would download the provider again, and fail to overwrite it while another run uses it.
"""

import hashlib
from collections.abc import Collection
from pathlib import Path

from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.provision.terraform.tool import LOCK_FILE, Tool
from nomad_testkit.provision.terraform.versions import Locked, locked_in

_ANY_CACHED_COPY = "TF_PLUGIN_CACHE_MAY_BREAK_DEPENDENCY_LOCK_FILE"
"""With it, `init` takes whatever the cache has, and fails if the lock file has checksums that cannot verify that."""
_COMPLETED = ".nomad-testkit-checksums"
_MIGRATED = "registry.terraform.io/hashicorp/"
"""OpenTofu installs its own builds of these providers, and takes only their versions from a lock file."""


class Checksums:
    """The providers that one `init` of a copy verifies. Its caller holds the lock of the provider cache."""

    def __init__(self, directory: Path, plugins: Path, tool: Tool, *, left_alone: Collection[str]) -> None:
        self._directory, self._completed = directory, plugins / _COMPLETED
        self._verified = {
            address: locked
            for address, locked in locked_in(directory).items()
            if locked.has_hashes and address not in left_alone and not _is_migrated(address, tool)
        }

    @property
    def environment(self) -> dict[str, str]:
        """The variables that `init` needs in addition."""
        return {_ANY_CACHED_COPY: "0" if self._verified else "1"}

    def recall(self) -> None:
        """Add to the copy's lock file what an earlier `init` has added to the very same entries. Raise OSError."""
        file = self._directory / LOCK_FILE
        for asked in self._verified.values():
            if (known := self._file_of(asked)).is_file():
                replace_private(file, file.read_text(errors="replace").replace(asked.block.strip(), known.read_text()))

    def remember(self) -> None:
        """Once `init` has succeeded, keep the entries that it has completed. Raise OSError."""
        for address, locked in locked_in(self._directory).items():
            asked = self._verified.get(address)
            if asked and asked.version == locked.version and asked.block != locked.block:
                private_folder(self._completed)
                replace_private(self._file_of(asked), locked.block.strip())

    def _file_of(self, asked: Locked) -> Path:
        return self._completed / hashlib.sha256(asked.block.encode()).hexdigest()


def _is_migrated(address: str, tool: Tool) -> bool:
    return tool.product == "OpenTofu" and address.startswith(_MIGRATED)
