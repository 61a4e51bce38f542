"""The partitions of an image, with the ids by which GRUB and /etc/fstab find them.

An import stores them in the image's /dev. They so stay with every AMI that is built from it, and no host sees them.
"""

import hashlib
import json
import re
from dataclasses import asdict, dataclass, replace
from typing import Any

from nomad_testkit.ec2.machines.disk import fstab
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.errors import ImageError

FOLDER = "dev/.disk"
HEAD = f"{FOLDER}/head"
"""The bytes before the first partition, with the boot code."""
_FILE = f"{FOLDER}/layout.json"
CORE_IMAGE = "boot/grub/i386-pc/core.img"
"""Where grub-install leaves a copy of the boot code that it writes to the disk."""
BUNDLED = "etc/cloud/cloud.cfg.d/90_embedded_ec2.cfg"
"""A file that only the bundled base image has."""
SECTOR = 512
ROOT, BOOT, EFI = "/", "/boot", "/boot/efi"

BIOS_TYPE = "21686148-6449-6e6f-744e-656564454649"
_EFI_TYPE = "c12a7328-f81f-11d2-ba4b-00a0c93ec93b"
EFI_TYPES = (_EFI_TYPE, "ef")
"""In a GPT, and in a DOS table."""
BOOT_TYPE = "bc13c2ff-59e6-4262-a352-b275fd6f7172"
_LINUX_TYPE = "0fc63daf-8483-4772-8e79-3d69d8477de4"
_ID = "5a1c0de0-0000-4000-8000-{:012x}"
_FIELD_OF_TAG = {"UUID": "fs_uuid", "LABEL": "label", "PARTUUID": "uuid", "PARTLABEL": "name"}


@dataclass(frozen=True, slots=True)
class Partition:
    """A partition; its start and size are in sectors."""

    number: int
    start: int
    size: int
    type: str
    uuid: str = ""
    name: str = ""
    mount: str = ""
    """The directory of the image that has its files; empty if it has none there."""
    fs: str = ""
    fs_uuid: str = ""
    label: str = ""

    @property
    def content(self) -> str:
        """The file with the bytes of a partition that has no `mount`."""
        return f"{FOLDER}/partition{self.number}"


@dataclass(frozen=True, slots=True)
class Layout:
    """A partition table."""

    table: str
    """``gpt`` or ``dos``."""
    id: str
    partitions: tuple[Partition, ...]
    is_vendors: bool = False
    """Whether it was read from a disk, whose boot code is then stored too."""
    core_digest: str = ""
    """That of `CORE_IMAGE` at the import. Another one shows that a build has run grub-install."""

    def at(self, mount: str) -> Partition | None:
        """Return the partition that is mounted at a directory."""
        return next((one for one in self.partitions if one.mount == mount), None)

    @property
    def root(self) -> Partition:
        """The root partition."""
        return next(one for one in self.partitions if one.mount == ROOT)

    def partuuid(self, partition: Partition) -> str:
        """Return the PARTUUID of a partition. A DOS table stores none, and derives it from the disk's id."""
        return partition.uuid or f"{self.id.removeprefix('0x')}-{partition.number:02x}"

    @property
    def grub_table(self) -> str:
        """The kind of table, as GRUB names it."""
        return "gpt" if self.table == "gpt" else "msdos"

    @property
    def grub_prefix(self) -> str:
        """Where GRUB finds its modules and its menu.

        >>> _DEBIAN.grub_prefix
        '(,gpt1)/boot/grub'
        """
        if boot := self.at(BOOT):
            return f"(,{self.grub_table}{boot.number})/grub"
        return f"(,{self.grub_table}{self.root.number})/boot/grub"


_BIOS = Partition(14, 2048, 6144, BIOS_TYPE, _ID.format(14))
_EFI = Partition(15, 8192, 253952, _EFI_TYPE, _ID.format(15), mount=EFI, fs="vfat", fs_uuid="5A1C-0DE0")
_BOOT = Partition(16, 262144, 2097152, BOOT_TYPE, _ID.format(16), mount=BOOT, fs="ext4", fs_uuid=_ID.format(0x116))
_ROOT = Partition(1, 262144, 0, _LINUX_TYPE, _ID.format(1), mount=ROOT, fs="ext4", fs_uuid=_ID.format(0x101))
_DEBIAN = Layout("gpt", _ID.format(0), (_BIOS, _EFI, _ROOT))
"""That of Debian's cloud images, for which the bundled base image stands in."""


def layout_of(root: ImageRoot) -> Layout:
    """Return the stored layout of an image, or else the one that its files expect. Raises ImageError."""
    text = root.read(_FILE)
    if text is None:
        return expected_layout(root)
    try:
        fields = json.loads(text)
        partitions = tuple(Partition(**_known(Partition, one)) for one in fields["partitions"])
        layout = Layout(**{**_known(Layout, fields), "partitions": partitions})
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise ImageError(f"/{_FILE} of the image cannot be read ({error}); import the image again") from error
    if layout.at(ROOT) is None:
        raise ImageError(f"/{_FILE} of the image has no root partition; import the image again")
    return layout


def _known(kind: type[Partition | Layout], fields: dict[str, object]) -> dict[str, Any]:
    """Leave out the fields of later releases."""
    return {name: value for name, value in fields.items() if name in kind.__dataclass_fields__}


def is_stored(root: ImageRoot) -> bool:
    """Return whether an image has a stored layout."""
    return root.is_file(_FILE)


def store(root: ImageRoot, layout: Layout) -> None:
    """Store a layout in an image. Raises OSError."""
    root.write(_FILE, json.dumps(asdict(layout), indent=1) + "\n")


def core_digest(root: ImageRoot) -> str:
    """Return the digest of an image's `CORE_IMAGE`; empty if it has none."""
    content = root.start(CORE_IMAGE, 1 << 20)
    return hashlib.sha256(content).hexdigest() if content else ""


def expected_layout(root: ImageRoot) -> Layout:
    """Return Debian's layout with the ids that an image's fstab and GRUB name, for one that came without a disk."""
    if root.is_file(BUNDLED):
        return _DEBIAN
    entries = {entry.target: entry for entry in fstab.parse(root.read("etc/fstab") or "")}
    system = _ROOT
    if named := re.search(r"\broot=(UUID|PARTUUID|LABEL)=([\w-]+)", root.read("boot/grub/grub.cfg") or ""):
        system = _tagged(system, named[1], named[2])
    partitions = [_BIOS, _EFI]
    if BOOT in entries:
        partitions.append(_BOOT)
        system = replace(system, start=_BOOT.start + _BOOT.size)
    partitions.append(system)
    as_in_fstab = tuple(_as_in(entries.get(one.mount), one) for one in partitions)
    return replace(_DEBIAN, partitions=as_in_fstab, core_digest=core_digest(root))


def _as_in(entry: fstab.Entry | None, partition: Partition) -> Partition:
    if entry is None:
        return partition
    kind = partition.fs if entry.kind == "auto" else entry.kind
    return replace(_tagged(partition, *entry.tag), fs=kind)


def _tagged(partition: Partition, tag: str, value: str) -> Partition:
    if tag not in _FIELD_OF_TAG:
        return partition
    change: dict[str, Any] = {_FIELD_OF_TAG[tag]: value}
    return replace(partition, **change)
