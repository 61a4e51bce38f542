"""Snapshots of the agents' servers: gzipped tars of a state, its metadata, and the SHA-256 sums of both."""

import gzip
import hashlib
import io
import json
import tarfile
import zlib

from nomad_testkit.agents.agent import RPC_PORTS
from nomad_testkit.errors import UsageError

_SUMS = "SHA256SUMS"


def check_snapshot(snapshot: bytes, product: str) -> None:
    """Check that a snapshot is intact and not of the other agent. Raises UsageError that says what is wrong."""
    expected = f"expected the unchanged result of a {product} client's save_snapshot"
    try:
        with tarfile.open(fileobj=io.BytesIO(gzip.decompress(snapshot)), mode="r:") as archive:
            files = {entry.name: file.read() for entry in archive if (file := archive.extractfile(entry)) is not None}
    except (OSError, EOFError, zlib.error, tarfile.TarError) as error:
        raise UsageError(f"the snapshot of {len(snapshot)} bytes is damaged ({error}); {expected}") from error
    lines = files.get(_SUMS, b"").decode(errors="replace").splitlines()
    sums = {name: digest for digest, _, name in (line.partition("  ") for line in lines)}
    if not {"meta.json", "state.bin"} <= sums.keys():
        raise UsageError(f"the snapshot has the files {sorted(files)}, and {_SUMS} lists {sorted(sums)}; {expected}")
    for name, wanted in sums.items():
        if hashlib.sha256(files.get(name, b"")).hexdigest() != wanted:
            raise UsageError(f"the snapshot is damaged: {name} does not match its SHA-256 sum; {expected}")
    meta = json.loads(files["meta.json"])
    servers = [str(server["Address"]) for server in meta.get("Configuration", {}).get("Servers") or ()]
    # Both agents' snapshots have the same form, but an agent that restores the other's crashes for good.
    for other, port in RPC_PORTS.items():
        if other != product and servers and all(address.endswith(f":{port}") for address in servers):
            raise UsageError(f"the snapshot is one of {other}'s servers {', '.join(servers)}; {expected}")


def contains_keys(snapshot: bytes) -> bool:
    """Whether an intact snapshot of Nomad contains its root keys, as it does since 1.9."""
    with tarfile.open(fileobj=io.BytesIO(snapshot), mode="r:gz") as archive:
        state = archive.extractfile("state.bin")
        return state is not None and b"WrappedKeys" in state.read()
