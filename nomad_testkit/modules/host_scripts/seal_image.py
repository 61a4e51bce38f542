#!/usr/bin/env python3
"""Remove identities, credentials and logs from this host, which must not be in an image of it.

This is the last step before the image is made. Open sessions continue, but nobody can log in again: every host of the
image gets its own keys and machine id when cloud-init runs on its first boot.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from host_commons import log
from host_options import new_parser

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

GONE = (
    # SSH: host keys and authorized keys.
    "etc/ssh/ssh_host_*",
    "root/.ssh",
    "home/*/.ssh",
    # Credentials and shell histories.
    "root/.aws",
    "home/*/.aws",
    "root/.*_history",
    "home/*/.*_history",
    "var/lib/systemd/credential.secret",
    # cloud-init's state of this instance, and the users and network settings that it wrote.
    "var/lib/cloud/data",
    "var/lib/cloud/handlers",
    "var/lib/cloud/instance",
    "var/lib/cloud/instances",
    "var/lib/cloud/scripts/per-*/*",
    "var/lib/cloud/sem",
    "etc/sudoers.d/90-cloud-init-users",
    "etc/netplan/50-cloud-init.yaml",
    "etc/network/interfaces.d/50-cloud-init*",
    "etc/udev/rules.d/70-persistent-net.rules",
    # Docker's id: in key.json up to version 20.10, then in engine-id.
    "etc/docker/key.json",
    "var/lib/docker/engine-id",
    # Hosts with the same seed could generate the same keys.
    "var/lib/systemd/random-seed",
    "var/log/journal/*",
    "tmp/*",
    "var/tmp/*",
)
"""Patterns below the root. Folders of running services, systemd-private-*, stay."""


def remove(path: Path) -> None:
    """Remove a file, a link or a whole folder, if it still exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(str(path), ignore_errors=True)
    else:
        with contextlib.suppress(FileNotFoundError):
            path.unlink()


def stop_persistent_journal() -> None:
    """Let journald write to /run only: it replaces a journal that is removed, with this host's machine id.

    systemd before version 243 cannot do that (journalctl(1), --relinquish-var).
    """
    quiet = subprocess.DEVNULL
    with contextlib.suppress(FileNotFoundError):
        subprocess.run(["journalctl", "--relinquish-var"], stdin=quiet, stdout=quiet, stderr=quiet, check=False)


def seal(root: Path) -> None:
    """Remove all of it from the file system below `root`."""
    for pattern in GONE:
        for path in sorted(root.glob(pattern)):
            if not path.name.startswith("systemd-private-"):
                remove(path)
    for folder, _, names in os.walk(str(root / "var/log")):
        for name in names:
            remove(Path(folder, name))
    # Empty, not absent: with a read-only root, a host could not create it (machine-id(5))
    (root / "etc/machine-id").write_text("")
    of_dbus = root / "var/lib/dbus/machine-id"
    if of_dbus.exists() and not of_dbus.is_symlink():
        of_dbus.unlink()


def main(arguments: Sequence[str] | None = None, root: Path = Path("/")) -> int:
    """Run the script and return its exit status."""
    made = new_parser("seal-image", "Remove what must not be in an image of this host. Nobody can log in afterwards.")
    made.parse_args(arguments)
    try:
        if root == Path("/"):
            stop_persistent_journal()
        seal(root)
    except OSError as error:
        log(f"error: {error.filename or 'this host'}: {error.strerror or error}; the script must be run by root")
        return 1
    os.sync()
    return 0


if __name__ == "__main__":
    sys.exit(main())
