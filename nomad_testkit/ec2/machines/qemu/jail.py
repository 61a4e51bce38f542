"""Confine QEMU, so that a guest which breaks out of it has no more rights than a container host.

It runs as a user of its own without capabilities, in empty network and IPC namespaces, below a root that has only /usr.
Its disks and network interfaces are descriptors that the cloud has opened.
"""

import os
import stat
from pathlib import Path

from nomad_testkit.ec2.machines.host_mounts import unmount
from nomad_testkit.ec2.machines.qemu.accelerator import KVM
from nomad_testkit.errors import MachineError
from nomad_testkit.programs import run

SANDBOX = ("-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny")
"""QEMU's own filter of system calls."""
_DEVICES = (Path("/dev/null"), Path("/dev/urandom"))


class Jail:
    """The root directory and the user of one QEMU."""

    def __init__(self, folder: Path, user: int) -> None:
        self.folder, self.user = folder, user

    def create(self, *, kvm: bool) -> None:
        """Create the directory. Raises MachineError and OSError."""
        for folder in (self.folder, self.folder / "usr", self.folder / "dev"):
            folder.mkdir()
            folder.chmod(0o755)
        run("mount", "--bind", "-o", "ro,nosuid,nodev", "/usr", self.folder / "usr", error=MachineError)
        for name in ("lib", "lib64"):
            (self.folder / name).symlink_to(f"usr/{name}")
        for device in (*_DEVICES, KVM) if kvm else _DEVICES:
            node = self.folder / "dev" / device.name
            os.mknod(node, stat.S_IFCHR | 0o600, device.stat().st_rdev)
            os.chown(node, self.user, self.user)

    def add_file(self, name: str, content: bytes) -> None:
        """Create a file that QEMU may write."""
        (self.folder / name).write_bytes(content)
        os.chown(self.folder / name, self.user, self.user)

    def prefix(self) -> list[str]:
        """Return the beginning of a command line that runs a program of /usr in the jail."""
        namespaces = ["unshare", "--net", "--ipc", "--uts", f"--root={self.folder}"]
        user = [f"--reuid={self.user}", f"--regid={self.user}", "--clear-groups"]
        return [*namespaces, "/usr/bin/setpriv", *user, "--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"]

    def remove(self) -> None:
        """Unmount what it has of the machine."""
        unmount(self.folder / "usr")
