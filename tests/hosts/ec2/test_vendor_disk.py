"""What an import keeps of a disk is on the disk of a virtual machine again."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.fakes import vendor_disks

from nomad_testkit.ec2.machines.disk.layout import layout_of
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.qemu import disks
from nomad_testkit.ec2.machines.qemu.image import boot_facts
from nomad_testkit.ec2.machines.unpack_root import unpack_root

MIB = 1 << 20
CODE, CORE = b"boot code" * 48, b"core image"
SWAP_HEADER = b"SWAPSPACE2".rjust(4096, b"\0")


def output(*command: object) -> str:
    return subprocess.run(list(map(str, command)), capture_output=True, text=True, check=True).stdout


def partitions(disk: Path) -> dict[str, dict[str, Any]]:
    """Return what the table and each file system tell, without the sizes."""
    table = json.loads(output("sfdisk", "--json", disk))["partitiontable"]
    found = {"table": {"id": table["id"]}}
    for row in table["partitions"]:
        probe = [
            "blkid",
            "-p",
            "-O",
            str(row["start"] * 512),
            "-s",
            "UUID",
            "-s",
            "LABEL",
            "-s",
            "TYPE",
            "-o",
            "export",
        ]
        tags = subprocess.run([*probe, disk], capture_output=True, text=True).stdout.splitlines()[1:]
        found[row["uuid"]] = {"start": row["start"], "type": row["type"], "tags": sorted(tags)}
    return found


@pytest.fixture(scope="module")
def vendors(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A small disk in Ubuntu's layout."""
    work = tmp_path_factory.mktemp("vendor")
    for name in ("usr/lib/systemd/systemd", "usr/sbin/sshd", "usr/bin/cloud-init", "boot/vmlinuz-6.8.0-1"):
        (work / "root" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy("/bin/true", work / "root" / name)
    (work / "root/boot/efi").mkdir()
    (work / "root/boot").rename(work / "boot")
    (work / "root/boot").mkdir()
    part = vendor_disks.Part
    disk = vendor_disks.raw_disk(
        work,
        part(14, vendor_disks.BIOS, 1),
        part(15, vendor_disks.EFI, 8, "vfat"),
        part(16, vendor_disks.BOOT, 16, "ext4", work / "boot"),
        part(1, vendor_disks.LINUX, 16, "ext4", work / "root"),
    )
    output("mlabel", "-i", f"{disk}@@{2 * MIB}", "::UEFI")
    output("mcopy", "-i", f"{disk}@@{2 * MIB}", "/bin/true", "::loader.efi")
    output("e2label", f"{disk}?offset={26 * MIB}", "cloudimg-rootfs")
    with disk.open("r+b") as file:
        file.write(CODE)
        file.seek(MIB)
        file.write(CORE)
    return disk


@pytest.fixture(scope="module")
def written(vendors: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The disk of a virtual machine, after an import and two more files."""
    tree = tmp_path_factory.mktemp("import") / "root"
    unpack_root(vendors, tree)
    assert (tree / "boot/efi/loader.efi").read_bytes() == Path("/bin/true").read_bytes()
    (tree / "allocated").write_bytes(SWAP_HEADER.ljust(2 * MIB, b"\0"))
    with (tree / "sparse").open("wb") as file:
        file.write(SWAP_HEADER)
        file.truncate(2 * MIB)
    with disks.new_disk(2) as disk:
        disks.write_root(tree, (), layout_of(ImageRoot(tree)), disk, image_gib=1)
        yield disks.path_of(disk)


def test_the_ids_and_labels_are_the_vendors(vendors: Path, written: Path) -> None:
    assert "LABEL=cloudimg-rootfs" in str(partitions(vendors))
    assert partitions(written) == partitions(vendors)


def test_the_boot_code_is_the_vendors(written: Path) -> None:
    with written.open("rb") as disk:
        start = disk.read(2 * MIB)
    assert start.startswith(CODE)
    assert start[MIB:].startswith(CORE)


def test_each_file_is_on_its_partition(written: Path) -> None:
    assert "loader.efi" in output("mdir", "-b", "-i", f"{written}@@{2 * MIB}", "::")
    assert "vmlinuz" in output("debugfs", "-R", "ls /", f"{written}?offset={10 * MIB}")
    root = f"{written}?offset={26 * MIB}"
    assert "vmlinuz" not in output("debugfs", "-R", "ls /boot", root)
    assert ".disk" not in output("debugfs", "-R", "ls /dev", root)


@pytest.mark.parametrize(("name", "blocks"), [("allocated", 512), ("sparse", 1)])
def test_a_swap_file_has_only_its_own_holes(written: Path, name: str, blocks: int) -> None:
    assert len(output("debugfs", "-R", f"blocks /{name}", f"{written}?offset={26 * MIB}").split()) == blocks


def test_a_root_of_xfs_is_not_booted(tmp_path: Path) -> None:
    root = ImageRoot(tmp_path)
    assert boot_facts(root).obstacle == "the AMI has no kernel"
    root.write("boot/vmlinuz-6.1.0", "")
    root.write("etc/fstab", "UUID=5d1b2c3e / xfs defaults 1 1\n")
    assert boot_facts(root).obstacle == "/ of the AMI is xfs; only ext4 is converted"
