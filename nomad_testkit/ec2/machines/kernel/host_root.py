"""Read the files of a host that configure its kernel."""

from __future__ import annotations

import os

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.syscalls import closing_fd, open_in_root

_LARGEST = 16 << 20


class HostRoot(ImageRoot):
    """The root folder of a host, in which whatever is missing is empty."""

    def names(self, folder: str) -> list[str]:
        """List a folder."""
        try:
            with self._opened() as root, closing_fd(open_in_root(root, folder, os.O_RDONLY | os.O_DIRECTORY)) as opened:
                return sorted(os.listdir(opened))  # noqa: PTH208 - a path could leave the root
        except OSError:
            return []

    def text(self, name: str) -> str:
        """Read a regular file."""
        return (self.start(name, _LARGEST) or b"").decode(errors="replace")
