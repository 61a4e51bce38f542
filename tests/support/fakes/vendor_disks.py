"""Pack a root folder as each vendor packs its cloud image: partitions, file systems, /etc/fstab and format."""

import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

LINUX, BOOT = "0FC63DAF-8483-4772-8E79-3D69D8477DE4", "BC13C2FF-59E6-4262-A352-B275FD6F7172"
BIOS, EFI = "21686148-6449-6E6F-744E-656564454649", "C12A7328-F81F-11D2-BA4B-00A0C93EC93B"
KERNEL = "boot/vmlinuz-6.8.0-1-generic"


@dataclass(frozen=True)
class Part:
    number: int
    kind: str
    mebibytes: int
    file_system: str = ""
    content: Path | None = None


def as_ubuntu(root: Path, work: Path) -> Path:
    """Ubuntu 24.04: a qcow2 disk, whose root comes last and has an empty /boot."""
    fstab = "LABEL=cloudimg-rootfs / ext4 discard,commit=30,errors=remount-ro 0 1\nLABEL=BOOT /boot ext4 defaults 0 2\n"
    own = _copy(root, work, "ubuntu", f"{fstab}LABEL=UEFI /boot/efi vfat umask=0077 0 1\n")
    boot = (own / "boot").rename(work / "boot")
    (own / "boot").mkdir()
    parts = [Part(14, BIOS, 4), Part(15, EFI, 106, "vfat"), Part(16, BOOT, 913, "ext4", boot)]
    return _qcow2(raw_disk(work, *parts, Part(1, LINUX, 1500, "ext4", own)))


def as_debian(root: Path, work: Path) -> Path:
    """Debian: a tar with a raw disk."""
    fstab = "PARTUUID=3a7e5c1b-0001-4d6b-9d55-6f1c2b8e9a10 / ext4 rw,discard,errors=remount-ro,x-systemd.growfs 0 1\n"
    own = _copy(root, work, "admin", fstab)
    disk = raw_disk(work, Part(14, BIOS, 3), Part(15, EFI, 124, "vfat"), Part(1, LINUX, 1500, "ext4", own))
    _run("bsdtar", "-cJf", work / "disk.tar.xz", "--options=xz:compression-level=0", "-C", work, disk.name)
    return work / "disk.tar.xz"


def as_amazon_linux(root: Path, work: Path) -> Path:
    """Amazon Linux 2023: a qcow2 disk with XFS."""
    own = _copy(root, work, "ec2-user", "UUID=5d1b2c3e-7f40-4a5b-8c6d-9e0f1a2b3c4d / xfs defaults,noatime 1 1\n")
    return _qcow2(raw_disk(work, Part(127, BIOS, 1), Part(128, EFI, 10, "vfat"), Part(1, LINUX, 1500, "xfs", own)))


def _copy(root: Path, work: Path, login: str, fstab: str) -> Path:
    _run("cp", "--archive", root, own := work / "root")
    (own / "etc/fstab").write_text(fstab)
    (own / "etc/cloud/cloud.cfg.d/20_login.cfg").write_text(f"system_info:\n  default_user:\n    name: {login}\n")
    # As the netplan configuration of Debian's images does.
    (own / "etc/systemd/network/10-all.network").write_text("[Match]\nName=e*\n[Network]\nDHCP=yes\n")
    _run("systemctl", "--quiet", f"--root={own}", "enable", "systemd-networkd.service")
    (own / "boot/efi").mkdir(exist_ok=True)
    (own / KERNEL).write_text("a kernel")
    return own


def raw_disk(work: Path, *parts: Part) -> Path:
    disk, volume, start, table = work / "disk.raw", work / "volume", 1, "label: gpt\n"
    _run("truncate", "-s", f"{sum(part.mebibytes for part in parts) + 2}M", disk)
    for part in parts:
        table += f"{disk}{part.number} : start={start * 2048}, size={part.mebibytes * 2048}, type={part.kind}\n"
        _run("truncate", "-s", f"{part.mebibytes}M", volume)
        if part.file_system:
            _run(f"mkfs.{part.file_system}", volume)
        if part.content:
            fill = 'mount -o loop "$1" /mnt && cp --archive "$2/." /mnt && umount /mnt'
            _run("unshare", "--mount", "sh", "-c", fill, "sh", volume, part.content)
            shutil.rmtree(part.content)
        _run("dd", f"if={volume}", f"of={disk}", "bs=1M", f"seek={start}", "conv=notrunc,sparse", "status=none")
        volume.unlink()
        start += part.mebibytes
    subprocess.run(["sfdisk", "-q", "--wipe-partitions=never", disk], input=table, text=True, check=True)
    return disk


def _qcow2(disk: Path) -> Path:
    _run("qemu-img", "convert", "-O", "qcow2", disk, converted := disk.with_suffix(".qcow2"))
    disk.unlink()
    return converted


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
