"""The container image of probe jobs: so small that the job itself carries it, and nothing is pulled.

Clients may have no image with a shell, no registry in reach, and no SSH, and a client may join while a job runs. So the
image has one static program, which is a list of Linux system calls with constant arguments.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import struct
import tarfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address

PORT = 8080
"""The port of the HTTP server inside its container."""
LOG = "/alloc/logs/probe.stdout.0"
"""The file to which Nomad copies the output of the task ``probe``."""
_ANY = "0.0.0.0"  # noqa: S104 - in the container's own network namespace

Call = tuple[str, *tuple[int | bytes, ...]]
"""A system call and its arguments; bytes stand for their address."""

_BASE, _HEADERS = 0x400000, 64 + 56
"""Where the file is mapped, and the size of the ELF header with one program header."""


@dataclass(frozen=True)
class _Architecture:
    machine: int
    """ELF's e_machine."""
    numbers: Mapping[str, int]
    call: Callable[[int, Sequence[int]], bytes]
    """Encodes a system call, given its number and arguments."""
    jump_back: Callable[[int], bytes]
    """Encodes a jump to so many bytes before itself."""
    jump_back_if_zero: Callable[[int], bytes]
    """The same, but only if the last call has returned 0."""


def _call_amd64(number: int, arguments: Sequence[int]) -> bytes:
    moves = (b"\xb8", b"\xbf", b"\xbe", b"\xba", b"\x41\xba")  # mov to eax, edi, esi, edx, r10d
    loads = (move + struct.pack("<I", value) for move, value in zip(moves, (number, *arguments), strict=False))
    return b"".join(loads) + b"\x0f\x05"  # syscall


def _call_arm64(number: int, arguments: Sequence[int]) -> bytes:
    words = []
    for register, value in ((8, number), *enumerate(arguments)):
        words += [0xD2800000 | (value & 0xFFFF) << 5 | register, 0xF2A00000 | value >> 16 << 5 | register]  # movz, movk
    return struct.pack(f"<{len(words) + 1}I", *words, 0xD4000001)  # svc 0


_NAMES = ("read", "write", "close", "socket", "bind", "listen", "accept", "sendto", "nanosleep", "exit", "openat")
ARCHITECTURES = {
    "amd64": _Architecture(
        62,
        dict(zip(_NAMES, (0, 1, 3, 41, 49, 50, 43, 44, 35, 60, 257), strict=True)),
        _call_amd64,
        lambda distance: b"\xe9" + struct.pack("<i", -distance - 5),  # jmp
        lambda distance: b"\x85\xc0\x0f\x84" + struct.pack("<i", -distance - 8),  # test eax, eax; jz
    ),
    "arm64": _Architecture(
        183,
        dict(zip(_NAMES, (63, 64, 57, 198, 200, 201, 202, 206, 101, 93, 56), strict=True)),
        _call_arm64,
        lambda distance: struct.pack("<I", 0x14000000 | (-distance >> 2) & 0x3FFFFFF),  # b
        lambda distance: struct.pack("<I", 0xB4000000 | ((-distance >> 2) & 0x7FFFF) << 5),  # cbz x0
    ),
}
"""By Nomad's attribute cpu.arch."""


def _calls(kind: str, line: bytes, ip: str, port: int, log: str) -> tuple[list[Call], list[Call]]:
    """Return the calls that a probe makes once, and those that it repeats."""
    say: Call = ("write", 1, line, len(line))
    if kind == "batch":
        # On a busy client, Nomad loses the output of a container that exits at once. Without the file, `read` fails.
        opened: Call = ("openat", 0, f"{log}\0".encode(), 0)
        return [say, opened], [("nanosleep", struct.pack("<qq", 0, 50_000_000), 0), ("read", 3, bytes(1), 1)]
    if kind == "service":
        return [say], [("nanosleep", struct.pack("<qq", 3600, 0), 0)]
    page = b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(line), line)
    address = struct.pack("<H", 2) + struct.pack(">H4s8x", port, IPv4Address(ip).packed)  # AF_INET
    listener, connection, no_sigpipe = 3, 4, 0x4000  # Linux gives out the lowest free descriptor
    return (
        [say, ("socket", 2, 1, 0), ("bind", listener, address, len(address)), ("listen", listener, 16)],
        [
            ("accept", listener, 0, 0),
            ("read", connection, bytes(4096), 4096),
            ("sendto", connection, page, len(page), no_sigpipe),
            ("close", connection),
        ],
    )


def program(kind: str, message: str, architecture: str, *, ip: str = _ANY, port: int = PORT, log: str = LOG) -> bytes:
    """Return an ELF executable that prints `message`, then exits (batch), sleeps (service) or serves it (http).

    A batch probe does not exit while the file `log` is empty.
    """
    target, data = ARCHITECTURES[architecture], bytearray()

    def value_of(argument: int | bytes) -> int:
        if isinstance(argument, int):
            return argument
        address = _BASE + _HEADERS + len(data)
        data.extend(argument + bytes(-len(argument) % 8))
        return address

    # Registers start as 0, so arguments after the fourth are 0.
    once, repeated = (
        b"".join(target.call(target.numbers[name], [*map(value_of, arguments)]) for name, *arguments in calls)
        for calls in _calls(kind, f"{message}\n".encode(), ip, port, log)
    )
    if kind == "batch":
        end = target.jump_back_if_zero(len(repeated)) + target.call(target.numbers["exit"], [0])
    else:
        end = target.jump_back(len(repeated))
    body = bytes(data) + once + repeated + end
    entry, size = _BASE + _HEADERS + len(data), _HEADERS + len(body)
    # elf(5): a 64-bit little-endian executable with one segment, which is readable, writable and executable.
    header = struct.pack("<7s9xHHIQQQIHHH6x", b"\x7fELF\2\1\1", 2, target.machine, 1, entry, 64, 0, 0, 64, 56, 1)
    return header + struct.pack("<IIQQQQQQ", 1, 7, 0, _BASE, _BASE, size, size, 0x10000) + body


def image(name: str, kind: str, message: str, architecture: str) -> bytes:
    """Return the image of a probe, named ``repository:tag``, as `docker load` reads it."""
    layer = _tar({"probe": program(kind, message, architecture)})
    config = {
        "architecture": architecture,
        "os": "linux",
        "config": {"Entrypoint": ["/probe"], "User": "65534", "Labels": {"name": name}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    files = {"manifest.json": json.dumps(manifest).encode(), "config.json": json.dumps(config).encode()}
    return gzip.compress(_tar({**files, "layer.tar": layer}), mtime=0)


def _tar(files: Mapping[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o755
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()
