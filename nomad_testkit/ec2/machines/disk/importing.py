"""Keep what a vendor's disk has besides its root: partition table, boot code, EFI partition, UUIDs and labels."""

import contextlib
import json
import os
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.machines.disk import layout
from nomad_testkit.ec2.machines.disk.layout import BOOT, EFI, ROOT, SECTOR, Layout, Partition
from nomad_testkit.ec2.machines.image_root import ImageRoot, is_plain_folder, remove_path
from nomad_testkit.files.scripts import parse_properties
from nomad_testkit.programs import complete, find

_MOST_HEAD_BYTES = 4 << 20
_MOST_CONTENT_BYTES = 256 << 20
"""Of a partition that is no directory of the image. Boot code is smaller, and of swap only the first page counts."""
_BLOCK = 1 << 16
_NOBODY = 65534


def keep_disk(disk: Path, folder: Path, *, root_offset: int, has_boot: bool) -> None:
    """Store the layout of a raw disk in the folder that has its files, and copy the EFI partition's there too.

    `has_boot` tells that the folder's /boot is the disk's boot partition. Raises OSError.
    """
    listed = complete("sfdisk", "--json", disk)
    table = {} if listed.returncode else json.loads(listed.stdout)["partitiontable"]
    if not table.get("partitions") or table.get("sectorsize", SECTOR) != SECTOR:
        return
    with contextlib.suppress(FileExistsError):
        (folder / "dev").mkdir()
    if not is_plain_folder(folder, "dev"):
        return
    remove_path(folder / layout.FOLDER)
    (folder / layout.FOLDER).mkdir()

    partitions = []
    for row in table["partitions"]:
        partition = _partition(disk, row)
        if partition.start * SECTOR == root_offset:
            partition = replace(partition, mount=ROOT)
        elif partition.type == layout.BOOT_TYPE and has_boot:
            partition = replace(partition, mount=BOOT)
        else:
            size = min(partition.size * SECTOR, _MOST_CONTENT_BYTES)
            _copy_bytes(disk, partition.start * SECTOR, size, folder / partition.content)
            if partition.type in layout.EFI_TYPES and _unpack_efi(partition, folder):
                partition = replace(partition, mount=EFI)
        partitions.append(partition)
    first = min(partition.start for partition in partitions) * SECTOR
    _copy_bytes(disk, 0, min(first, _MOST_HEAD_BYTES), folder / layout.HEAD)

    root = ImageRoot(folder)
    found = Layout(table["label"], table.get("id", ""), tuple(partitions), True, layout.core_digest(root))
    if found.at(ROOT):
        layout.store(root, found)


def keep_expected(folder: Path) -> None:
    """Store the layout that an image without a disk expects now: a build that breaks its fstab must not change it."""
    root = ImageRoot(folder)
    if root.is_file("boot/grub/grub.cfg") and not layout.is_stored(root):
        layout.store(root, layout.expected_layout(root))


def _partition(disk: Path, row: dict[str, Any]) -> Partition:
    number = int(row["node"].removeprefix(str(disk)).lstrip("p"))
    probed = complete("blkid", "--probe", f"--offset={row['start'] * SECTOR}", "--output=udev", disk).stdout
    tags = parse_properties(probed)
    return Partition(
        number,
        row["start"],
        row["size"],
        row["type"].lower(),
        uuid=row.get("uuid", "").lower(),
        name=row.get("name", ""),
        fs=tags.get("ID_FS_TYPE", ""),
        fs_uuid=tags.get("ID_FS_UUID", ""),
        label=tags.get("ID_FS_LABEL_ENC", "").encode().decode("unicode_escape"),
    )


def _unpack_efi(partition: Partition, folder: Path) -> bool:
    """Replace the stored bytes of an EFI partition by its files in /boot/efi; return whether that was possible."""
    content, target = folder / partition.content, folder / EFI.lstrip("/")
    if partition.fs != "vfat" or not find("mcopy") or not is_plain_folder(folder, EFI) or any(target.iterdir()):
        return False
    unpacked = content.with_name("efi")
    unpacked.mkdir()
    os.chown(unpacked, _NOBODY, _NOBODY)
    content.parent.chmod(0o755)
    content.chmod(0o644)
    # Not as root: a name in the file system could lead out of the directory.
    as_nobody = ("setpriv", f"--reuid={_NOBODY}", f"--regid={_NOBODY}", "--clear-groups")
    if complete(*as_nobody, "mcopy", "-s", "-i", f"../{content.name}", "::", ".", cwd=unpacked).returncode:
        shutil.rmtree(unpacked)
        return False
    for path in (unpacked, *unpacked.rglob("*")):
        os.lchown(path, 0, 0)
    unpacked.replace(target)
    content.unlink()
    return True


def _copy_bytes(disk: Path, offset: int, size: int, target: Path) -> None:
    """Copy a range of a disk, with holes for its zeros."""
    with disk.open("rb") as source, target.open("wb") as copy:
        source.seek(offset)
        for at in range(0, size, _BLOCK):
            block = source.read(min(_BLOCK, size - at))
            if block.strip(b"\0"):
                copy.seek(at)
                copy.write(block)
        copy.truncate(size)
