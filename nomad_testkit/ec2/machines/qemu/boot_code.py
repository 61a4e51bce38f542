"""The code that the firmware starts: the vendor's, that of a build's grub-install, or else the image's own GRUB."""

import struct
import tempfile
from pathlib import Path
from typing import IO

from nomad_testkit.ec2.machines.disk import layout as layouts
from nomad_testkit.ec2.machines.disk.layout import CORE_IMAGE, SECTOR, Layout
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.errors import MachineError
from nomad_testkit.programs import complete

_BIOS, _UEFI = "i386-pc", "x86_64-efi"
_BOOT_SECTOR = "boot/grub/i386-pc/boot.img"
_REMOVABLE = "boot/efi/EFI/BOOT/BOOTX64.EFI"
"""What firmware without variables starts, as that of a new instance."""
_CODE_BYTES = 440
"""Of the first sector; the partition table follows."""
_FIRST_SECTOR_AT, _OTHER_SECTORS_AT = 0x5C, 0x1F4
"""Where boot.img has the address of core.img, and where that has the address of its own rest."""
_NOBODY = "65534"


def uses_uefi(root: ImageRoot, layout: Layout, *, preferred: bool) -> bool:
    """Return whether an image is booted with UEFI rather than a BIOS."""
    if layout.is_vendors:
        has_bios = any(root.start(layouts.HEAD, _CODE_BYTES) or b"") or _is_reinstalled(root, layout)
        has_uefi = any(one.type in layouts.EFI_TYPES for one in layout.partitions)
    else:
        has_bios, has_uefi = (root.is_file(f"usr/lib/grub/{one}/modinfo.sh") for one in (_BIOS, _UEFI))
    return has_uefi and (preferred or not has_bios)


def _is_reinstalled(root: ImageRoot, layout: Layout) -> bool:
    return layouts.core_digest(root) not in ("", layout.core_digest)


def install_missing_grub(tree: Path, layout: Layout, *, uefi: bool) -> None:
    """Do what a vendor would have done, for an image that came without a disk. Raises MachineError and OSError."""
    root = ImageRoot(tree)
    is_installed = root.is_file(_REMOVABLE) if uefi else _is_reinstalled(root, layout)
    if layout.is_vendors or is_installed:
        return
    platform = _UEFI if uefi else _BIOS
    source, target = f"usr/lib/grub/{platform}", f"boot/grub/{platform}"
    if not root.names(target):
        for name in root.names(source):
            if (content := root.start(f"{source}/{name}", -1)) is not None:
                _write(root, f"{target}/{name}", content)
    modules = [f"part_{layout.grub_table}", "ext2", *([] if uefi else ["biosdisk"])]
    _write(root, _REMOVABLE if uefi else CORE_IMAGE, _core_image(tree, platform, layout.grub_prefix, modules))


def _write(root: ImageRoot, name: str, content: bytes) -> None:
    root.write(name, content.decode(errors="surrogateescape"))


def _core_image(tree: Path, platform: str, prefix: str, modules: list[str]) -> bytes:
    """Run the image's own grub-mkimage, which fits its modules: in the image, as nobody and without a network."""
    confined = ("setpriv", "--no-new-privs", "unshare", "--net", "--ipc", "--pid", "--fork", "--kill-child")
    as_nobody = (f"--root={tree}", "--setuid", _NOBODY, "--setgid", _NOBODY)
    mkimage = ("/usr/bin/grub-mkimage", f"--format={platform}", f"--prefix={prefix}", *modules)
    with tempfile.TemporaryFile() as core:
        done = complete(*confined, *as_nobody, *mkimage, stdout=core, error=MachineError, seconds=120)
        if done.returncode:
            raise MachineError(f"the AMI's grub-mkimage cannot make its boot code: {done.stderr.strip()[-300:]}")
        core.seek(0)
        return core.read()


def write_boot_code(root: ImageRoot, layout: Layout, disk: IO[bytes]) -> None:
    """Write what the vendor's disk had outside of its file systems, and then any newer GRUB. Raises MachineError."""
    first = min(one.start for one in layout.partitions)
    head = root.start(layouts.HEAD, first * SECTOR) or b""
    _put(disk, 0, head[:_CODE_BYTES])
    if layout.table != "gpt":  # GRUB is in the gap, where GPT has its table
        _put(disk, SECTOR, head[SECTOR:])
    for partition in (one for one in layout.partitions if not one.mount):
        _put(disk, partition.start * SECTOR, root.start(partition.content, partition.size * SECTOR) or b"")
    if _is_reinstalled(root, layout) or (not layout.is_vendors and root.is_file(CORE_IMAGE)):
        _embed_grub(root, layout, disk)
    disk.flush()


def _embed_grub(root: ImageRoot, layout: Layout, disk: IO[bytes]) -> None:
    """Write boot.img and core.img to the disk, as grub-bios-setup does."""
    start, sectors = 1, min(one.start for one in layout.partitions) - 1
    if layout.table == "gpt":
        partition = next((one for one in layout.partitions if one.type == layouts.BIOS_TYPE), None)
        if partition is None:
            return
        start, sectors = partition.start, partition.size
    boot = bytearray((root.start(_BOOT_SECTOR, SECTOR) or b"").ljust(SECTOR, b"\0"))
    core = bytearray((root.start(CORE_IMAGE, sectors * SECTOR) or b"").ljust(SECTOR, b"\0"))
    struct.pack_into("<Q", boot, _FIRST_SECTOR_AT, start)
    struct.pack_into("<Q", core, _OTHER_SECTORS_AT, start + 1)
    _put(disk, 0, bytes(boot[:_CODE_BYTES]))
    _put(disk, start * SECTOR, bytes(core))


def _put(disk: IO[bytes], offset: int, content: bytes) -> None:
    disk.seek(offset)
    disk.write(content)
