"""Put `disk_tools` in the place of mkfs, mount and their like on a host that has volumes, and keep it out of images."""

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

from nomad_testkit.ec2.machines.disk import fstab
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.tools import remove_kernel_tools
from nomad_testkit.files.scripts import script

_SCRIPT = "usr/lib/embedded-ec2-disk-tools"
_TYPES = ("ext2", "ext3", "ext4", "xfs", "btrfs")
_PROGRAMS = ("mkfs", "mke2fs", *(f"mkfs.{kind}" for kind in _TYPES), "mount", "umount", "lsblk", "blkid", "file")
_LINKS = (*(f"usr/local/bin/{name}" for name in _PROGRAMS), *(f"usr/sbin/mount.{kind}" for kind in _TYPES))
"""The first come before the image's own programs in PATH. The image's own mount runs the others."""
_UNIT = "etc/systemd/system/nomad-testkit-volumes.service"
_WANTED = "etc/systemd/system/local-fs.target.d/50-nomad-testkit-volumes.conf"
_BOOT = """\
[Unit]
Description=Wait for the volumes, and mount those of /etc/fstab
DefaultDependencies=no
Before=local-fs-pre.target local-fs.target cloud-init-local.service
Wants=local-fs-pre.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=-/usr/bin/timeout 30 /bin/sh -c 'until {attached}; do sleep 0.05; done'
ExecStart=-/{script}
"""


def install_tools(root: ImageRoot, devices: Iterable[Path]) -> None:
    """Prepare the disk of a host that is about to boot, and has volumes with these devices. Raises OSError.

    Every host gets the script, since a volume may come later: the machine's root writes no file of a running host.
    """
    root.write(_SCRIPT, script(__file__, "disk_tools.py"), mode=0o755)
    if attached := " && ".join(f"test -e {device}" for device in devices):
        root.write(_UNIT, _BOOT.format(attached=attached, script=_SCRIPT))
        root.write(_WANTED, f"[Unit]\nWants={Path(_UNIT).name}\n")
    else:
        root.remove(_UNIT)
        root.remove(_WANTED)


def link_mount(root: ImageRoot) -> None:
    """Let `mount -a` work on a new disk whose fstab has boot partitions, which are directories here. Raises OSError."""
    link = "usr/local/bin/mount"
    has_partitions = any(entry.target.startswith("/boot") for entry in fstab.parse(root.read("etc/fstab") or ""))
    if has_partitions and root.is_file("usr/bin/python3") and not root.is_file(link):
        root.write_link(link, f"/{_SCRIPT}")


def link_tools(owner: int) -> None:
    """With the paths of a running host: make the links to the script, where the image has no such file."""
    for link in (Path("/", name) for name in _LINKS) if Path("/usr/bin/python3").exists() else ():
        if link.name != "file" or Path("/usr/bin/file").exists():
            with contextlib.suppress(OSError):  # it exists, or the directory is missing or read-only
                link.symlink_to(f"/{_SCRIPT}")
                os.lchown(link, owner, owner)


def remove_tools(layer: ImageRoot) -> None:
    """Remove all this, and the tools for the kernel, from the copy of a host's disk."""
    remove_kernel_tools(layer)
    for name in (*(link for link in _LINKS if layer.link(link) == f"/{_SCRIPT}"), _SCRIPT, _UNIT, _WANTED):
        layer.remove(name)
