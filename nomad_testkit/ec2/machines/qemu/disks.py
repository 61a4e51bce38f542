"""Make the disks of a virtual machine from the directories of an image and of its volumes."""

import json
import os
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import IO

from nomad_testkit.ec2.machines import container_storage
from nomad_testkit.ec2.machines.disk import layout as layouts
from nomad_testkit.ec2.machines.disk.layout import BOOT, EFI, ROOT, SECTOR, Layout, Partition
from nomad_testkit.ec2.machines.image_root import ImageRoot, is_plain_folder, remove_path
from nomad_testkit.ec2.machines.qemu.boot_code import write_boot_code
from nomad_testkit.ec2.machines.qemu.file_systems import bytes_of, write_ext4, write_fat
from nomad_testkit.errors import MachineError
from nomad_testkit.programs import run

GIB = 1 << 30
_PLACE = "/var/tmp"  # noqa: S108 - the files have no names
_END_SECTORS = 2048
"""Free at the end of a disk, for the copy of the GPT."""


def new_disk(gib: int) -> IO[bytes]:
    """Open an empty, sparse disk. It has no name, so the kernel frees it however the cloud ends."""
    disk = tempfile.TemporaryFile(dir=_PLACE)  # noqa: SIM115 - the guest closes it
    disk.truncate(gib * GIB)
    return disk


def path_of(disk: IO[bytes]) -> Path:
    """Return a path by which the cloud's programs open a disk."""
    return Path(f"/proc/{os.getpid()}/fd/{disk.fileno()}")


def write_root(tree: Path, layers: tuple[Path, ...], layout: Layout, disk: IO[bytes], *, image_gib: int) -> None:
    """Write an image to a disk, and take its `tree` apart meanwhile. Raises MachineError and OSError.

    As on EC2, the partitions end with the AMI's snapshot, and the host has to grow its root into a larger volume.
    """
    volume_bytes = os.fstat(disk.fileno()).st_size
    needed = layout.root.start * SECTOR + bytes_of(tree) * 5 // 4
    snapshot_bytes = min(max(image_gib, -(-needed // GIB)) * GIB, volume_bytes)
    layout = _with_root_until(layout, snapshot_bytes // SECTOR - _END_SECTORS)
    disk.truncate(snapshot_bytes)
    _write_table(layout, path_of(disk))
    disk.truncate(volume_bytes)
    write_boot_code(ImageRoot(tree), layout, disk)
    _empty(tree, layouts.FOLDER)
    ImageRoot(tree).remove_empty_folder(layouts.FOLDER)

    for mount in (EFI, BOOT):
        if partition := layout.at(mount):
            ImageRoot(tree).make_folder(mount.lstrip("/"))
            _write_partition(tree, partition, disk)
            _empty(tree, mount)
    # The overlay hides the whiteouts of container images. The mount ends with the tree's.
    stores = [
        layer / container_storage.STORAGE for layer in layers if is_plain_folder(layer, container_storage.STORAGE)
    ]
    if stores and is_plain_folder(tree, container_storage.STORAGE):
        run("mount", "--bind", "-o", "ro", stores[0], tree / container_storage.STORAGE, error=MachineError)
    _write_partition(tree, layout.root, disk)


def _with_root_until(layout: Layout, end: int) -> Layout:
    """Let the root reach a sector, or else the next partition."""
    root = layout.root
    later = [one.start for one in layout.partitions if one.start > root.start]
    grown = replace(root, size=min(later, default=end) - root.start)
    return replace(layout, partitions=tuple(grown if one is root else one for one in layout.partitions))


def _write_table(layout: Layout, disk: Path) -> None:
    lines = [f"label: {layout.table}", f"label-id: {layout.id}"]
    if layout.table == "gpt":
        lines.append("first-lba: 34")
    for one in layout.partitions:
        fields = [f"start={one.start}", f"size={one.size}", f"type={one.type}"]
        if one.uuid:
            fields.append(f"uuid={one.uuid}")
        if one.name:
            fields.append(f"name={json.dumps(one.name)}")
        if layout.table != "gpt" and one.mount == ROOT:
            fields.append("bootable")
        lines.append(f"part{one.number} : {', '.join(fields)}")
    run("sfdisk", "--quiet", "--no-reread", "--no-tell-kernel", disk, stdin="\n".join(lines) + "\n", error=MachineError)


def _write_partition(tree: Path, partition: Partition, disk: IO[bytes]) -> None:
    if not is_plain_folder(tree, partition.mount):
        raise MachineError(f"{partition.mount} of the AMI is a link; expected the directory of a partition")
    folder, size = tree / partition.mount.lstrip("/"), partition.size * SECTOR
    if (needed := bytes_of(folder)) > size:
        raise MachineError(f"{partition.mount} of the AMI takes {needed >> 20} MiB, but its partition has {size >> 20}")
    write = write_fat if partition.mount == EFI else write_ext4
    ids = {"uuid": partition.fs_uuid, "label": partition.label}
    write(folder, path_of(disk), offset=partition.start * SECTOR, size=size, **ids)


def _empty(tree: Path, name: str) -> None:
    if not is_plain_folder(tree, name):
        return
    for path in (tree / name.lstrip("/")).iterdir():
        remove_path(path)


def write_volume(content: Path, disk: IO[bytes]) -> str:
    """Write what a snapshot has brought to a data volume; return its file system if that cannot be converted."""
    if not any(content.iterdir()):
        return ""
    # What a host's mkfs has recorded; see disk_tools.
    tags = {}
    with suppress(ValueError):
        tags = json.loads(ImageRoot(content).read("superblock.json") or "{}")
    if not (kind := str(tags.get("TYPE", "ext4"))).startswith("ext"):
        return kind
    files = content / "files" if tags and is_plain_folder(content, "files") else content
    size = os.fstat(disk.fileno()).st_size
    write_ext4(files, path_of(disk), offset=0, size=size, uuid=tags.get("UUID", ""), label=tags.get("LABEL", ""))
    return ""
