"""The container image of probe jobs: so small that the job itself carries it, and nothing is pulled.

Clients may have no image with a shell, no registry in reach, and no SSH, and a client may join while a job runs. So the
image has one static program of 2 kB. probe_program/ has its source, and its binaries so that users need no compiler.
"""

import gzip
import hashlib
import json
import struct
from importlib import resources
from ipaddress import IPv4Address

from nomad_testkit.files.archives import archive

PORT = 8080
"""The port of the HTTP server inside its container."""
LOG = "/alloc/logs/probe.stdout.0"
"""The file to which Nomad copies the output of the task ``probe``."""
_ANY = "0.0.0.0"  # noqa: S104 - in the container's own network namespace
ARCHITECTURES = ("amd64", "arm64")
"""By Nomad's attribute cpu.arch."""
_SETTINGS_AT = 4096
"""Where in its own file the program reads its `settings`; see probe.c."""


def program(kind: str, message: str, architecture: str, *, ip: str = _ANY, port: int = PORT, log: str = LOG) -> bytes:
    """Return an ELF executable that prints `message`, then exits (batch), sleeps (service) or serves it (http).

    A batch probe does not exit while the file `log` is empty.
    """
    binary = (resources.files("nomad_testkit.jobs") / "probe_program" / architecture).read_bytes()
    line = f"{message}\n".encode()
    header = b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n" % len(line)
    address = struct.pack("<H", 2) + struct.pack(">H4s", port, IPv4Address(ip).packed)  # AF_INET
    settings = struct.pack("<8s16sII4096s", kind.encode(), address, len(header), len(line), log.encode())
    return binary + bytes(_SETTINGS_AT - len(binary)) + settings + header + line


def image(name: str, kind: str, message: str, architecture: str) -> bytes:
    """Return the image of a probe, named ``repository:tag``, as `docker load` reads it."""
    layer = archive({"probe": program(kind, message, architecture)}, 0o755)
    config = {
        "architecture": architecture,
        "os": "linux",
        "config": {"Entrypoint": ["/probe"], "User": "65534", "Labels": {"name": name}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    files = {"manifest.json": json.dumps(manifest).encode(), "config.json": json.dumps(config).encode()}
    return gzip.compress(archive({**files, "layer.tar": layer}, 0o755), mtime=0)
