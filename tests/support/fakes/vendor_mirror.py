"""The files of the vendors' sites for one build, by their paths in a mirror; written without the catalogue."""

import hashlib
import json
from collections.abc import Callable

from nomad_testkit.downloads.architecture import ON_EC2, machine_architecture

ARCH = machine_architecture()
Sign = Callable[[bytes], bytes]


def ubuntu(
    disk: bytes, sign: Sign, serial: str = "20260301", *, number: str = "24.04", code: str = "noble"
) -> dict[str, bytes]:
    stem = f"ubuntu-{number}-server-cloudimg-{ARCH}"
    files = {f"{stem}-root.tar.xz": b"another form", f"{stem}.img": disk}
    sums = _sums(files, "sha256", " *")
    info = f"serial={serial}\norig_prefix={code}-server-cloudimg\nsuite={code}\nbuild_name=server\n".encode()
    files |= {"SHA256SUMS": sums, "SHA256SUMS.gpg": sign(sums), "unpacked/build-info.txt": info}
    site = f"/cloud-images.ubuntu.com/releases/{code}"
    return {
        f"{site}/{folder}/{name}": one for folder in ("release", f"release-{serial}") for name, one in files.items()
    }


def debian(
    archive: bytes, serial: str = "20260210-2384", *, number: str = "12", code: str = "bookworm"
) -> dict[str, bytes]:
    stem, found = f"debian-{number}-ec2-{ARCH}", dict[str, bytes]()
    upload = {"kind": "Upload", "data": {"ref": f"{code}/{serial}/{stem}-{serial}.tar.xz"}}
    for folder, name in (("latest", stem), (serial, f"{stem}-{serial}")):
        files = {f"{name}.json": json.dumps({"items": [upload]}).encode(), f"{name}.tar.xz": archive}
        files["SHA512SUMS"] = _sums(files, "sha512", "  ")
        found |= {f"/cloud.debian.org/images/cloud/{code}/{folder}/{file}": one for file, one in files.items()}
    return found


def amazon_linux(disk: bytes, sign: Sign, serial: str = "2023.10.20260216.1") -> dict[str, bytes]:
    files = {f"al2023-kvm-{serial}-kernel-6.1-{ON_EC2[ARCH]}.xfs.gpt.qcow2": disk}
    sums = _sums(files, "sha256", "  ")
    files |= {"SHA256SUMS": sums, "SHA256SUMS.gpg": sign(sums)}
    site, kvm = "/cdn.amazonlinux.com/al2023/os-images", "kvm" if ARCH == "amd64" else "kvm-arm64"
    return {f"{site}/{folder}/{kvm}/{name}": one for folder in ("latest", serial) for name, one in files.items()}


def _sums(files: dict[str, bytes], algorithm: str, gap: str) -> bytes:
    return "".join(f"{hashlib.new(algorithm, one).hexdigest()}{gap}{name}\n" for name, one in files.items()).encode()
