"""Releases of agents that only print their versions."""

import hashlib
import io
import platform
import struct
import zipfile
from collections.abc import Callable

from support.fakes.file_site import FileSite

HERE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
ELSEWHERE = {"amd64": "arm64", "arm64": "amd64"}[HERE]


def program(says: str, architecture: str = HERE) -> bytes:
    """Make a whole ELF executable that writes `says` and exits with 0."""
    message = says.encode()
    base, start = 0x400000, 64 + 56
    if architecture == "amd64":
        length_of_code = 36
        code = (
            b"\xb8\x01\x00\x00\x00"  # mov eax, 1 (write)
            b"\xbf\x01\x00\x00\x00"  # mov edi, 1 (stdout)
            + (b"\x48\xbe" + struct.pack("<Q", base + start + length_of_code))  # mov rsi, message
            + (b"\xba" + struct.pack("<I", len(message)))  # mov edx, length
            + b"\x0f\x05"  # syscall
            b"\xb8\x3c\x00\x00\x00"  # mov eax, 60 (exit)
            b"\x31\xff"  # xor edi, edi
            b"\x0f\x05"  # syscall
        )
    else:

        def movz(register: int, value: int) -> int:
            return 0xD2800000 | value << 5 | register

        offset = 7 * 4
        instructions = [
            movz(0, 1),
            0x10000001 | (offset >> 2) << 5,  # adr x1, message
            movz(2, len(message)),
            movz(8, 64),  # write
            0xD4000001,  # svc 0
            movz(0, 0),
            movz(8, 93),  # exit
            0xD4000001,
        ]
        code = struct.pack("<8I", *instructions)
    machine = {"amd64": 62, "arm64": 183}[architecture]
    size = start + len(code) + len(message)
    header = b"\x7fELF\x02\x01\x01" + bytes(9)
    header += struct.pack("<HHIQQQIHHHHHH", 2, machine, 1, base + start, 64, 0, 0, 64, 56, 1, 0, 0, 0)
    segment = struct.pack("<IIQQQQQQ", 1, 5, 0, base, base, size, size, 0x1000)
    return header + segment + code + message


def publish(site: FileSite, name: str, version: str, content: bytes, *, architecture: str = HERE) -> None:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        archive.writestr("LICENSE.txt", "terms")
        archive.writestr(name, content)
    publish_zip(site, name, version, buffer.getvalue(), architecture)


def publish_opentofu(site: FileSite, version: str, content: bytes, sign: Callable[[bytes], bytes]) -> None:
    """Publish in the layout that OpenTofu's install-opentofu.sh reads, where the .sig is cosign's."""
    staged = FileSite("")
    publish(staged, "tofu", version, content)
    site.files |= {path.replace("/tofu/", "/v"): data for path, data in staged.files.items()}
    sums = f"/v{version}/tofu_{version}_SHA256SUMS"
    site.files |= {f"{sums}.gpgsig": sign(site.files[sums]), f"{sums}.sig": b"MEUCIQ=="}


def publish_zip(site: FileSite, name: str, version: str, content: bytes, architecture: str = HERE) -> None:
    zip_name = f"{name}_{version}_linux_{architecture}.zip"
    site.files[f"/{name}/{version}/{zip_name}"] = content
    sums = f"{'0' * 64}  other.zip\n{hashlib.sha256(content).hexdigest()}  {zip_name}\n"
    site.files[f"/{name}/{version}/{name}_{version}_SHA256SUMS"] = sums.encode()
