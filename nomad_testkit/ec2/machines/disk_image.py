"""Find and mount the root partition of a disk image."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.ec2.machines.disk.layout import BOOT_TYPE, SECTOR
from nomad_testkit.errors import UsageError
from nomad_testkit.files.scripts import script
from nomad_testkit.programs import complete

_NO_ROOT = (BOOT_TYPE, "82", "0657fd6d-a4ab-43c4-84e5-0933c84b4f4f")
"""The types of partitions for /boot and swap, which may have the root's file system, or an old one."""
_ROOTS = ("ext2", "ext3", "ext4", "xfs", "btrfs")


@dataclass(frozen=True, slots=True)
class Partition:
    """A part of a disk, in bytes; size 0 means the whole disk."""

    name: str
    offset: int
    size: int
    kind: str = ""
    """Its type in the partition table."""


@contextmanager
def mounted(disk: Path, root: Partition, source: Path, folder: Path) -> Iterator[Path]:
    """Mount a partition read-only on a new folder for the block. Raises UsageError, which names `source`.

    It is mounted in separate namespaces, whose processes end with this one, so the kernel always unmounts it.
    """
    folder.mkdir()
    limit = f",sizelimit={root.size}" if root.size else ""
    # With noload the kernel does not replay the journal, which would write to the user's file.
    tries = [
        f"ro,nodev,nosuid,noexec,loop,offset={root.offset}{limit}{more}" for more in (",noload", ",norecovery", "")
    ]
    namespaces = ("unshare", "--mount", "--pid", "--fork", "--kill-child")
    mount = script(__file__, "mount_partition.sh")
    with subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", *namespaces, "sh", "-c", mount, "sh", *tries],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "DISK": str(disk), "FOLDER": str(folder), "OFFSET": str(root.offset)},
    ) as holder:
        assert holder.stdout is not None
        assert holder.stderr is not None
        try:
            if holder.stdout.readline() != "mounted\n":
                words = holder.stderr.read().strip().splitlines()
                raise UsageError(
                    f"{source}: its {root.name} cannot be mounted; this needs loop devices or, for ext4, fuse2fs and "
                    f"/dev/fuse: {words[-1] if words else 'no reason is given'}"
                )
            yield Path(f"/proc/{holder.pid}/root") / folder.absolute().relative_to("/")
        finally:
            holder.kill()


def find_root(disk: Path, source: Path) -> Partition:
    """Find the only partition with a Linux file system. Raises UsageError with a list of all partitions."""
    table = [(volume, _content(disk, volume.offset)) for volume in _volumes(disk) if volume.kind not in _NO_ROOT]
    listed = (
        ", ".join(f"{volume.name} ({content or 'nothing known, or several: see wipefs'})" for volume, content in table)
        or "none"
    )
    for volume, content in table:
        if content in ("crypto_LUKS", "LVM2_member"):
            what = "encrypted" if content == "crypto_LUKS" else "a volume group of LVM"
            raise UsageError(f"{source}: its {volume.name} is {what}; expected a plain file system for the root")
    roots = [volume for volume, content in table if content in _ROOTS]
    if len(roots) != 1:
        raise UsageError(
            f"{source} has {len(roots)} partitions with a Linux file system; expected one, the root, besides those "
            f"for EFI, boot and swap. Found: {listed}"
        )
    return roots[0]


def find_boot(disk: Path) -> Partition | None:
    """Find a disk's separate /boot, which Ubuntu has since 24.04; None if it has none."""
    boots = [one for one in _volumes(disk) if one.kind == BOOT_TYPE and _content(disk, one.offset) in _ROOTS]
    return boots[0] if len(boots) == 1 else None


def _volumes(disk: Path) -> list[Partition]:
    whole = Partition("file system", 0, 0)
    if _content(disk, 0):
        return [whole]
    done = complete("sfdisk", "--json", disk)
    if done.returncode:
        return [whole]
    table = json.loads(done.stdout)["partitiontable"]
    sector = table.get("sectorsize", SECTOR)
    return [
        Partition(f"partition {number}", part["start"] * sector, part["size"] * sector, part["type"].lower())
        for number, part in enumerate(table.get("partitions", ()), 1)
    ]


def _content(disk: Path, offset: int) -> str:
    """Return the type of what is at an offset, as blkid(8) names it; empty if unknown."""
    return complete("blkid", "--probe", f"--offset={offset}", "--match-tag=TYPE", "--output=value", disk).stdout.strip()
