"""SSH keys: a run's own key pair, and private keys in the formats that OpenSSH and OpenSSL write."""

import io
from pathlib import Path

lazy import paramiko
lazy from cryptography.hazmat.primitives import serialization
lazy from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from nomad_testkit.files.private import create_private

OPENSSH_OPTIONS = (
    "-F", "none",  # the user's configuration is for other hosts
    "-o", "IdentitiesOnly=yes",
    "-o", "StrictHostKeyChecking=no",  # new hosts get the addresses of old ones
    "-o", "UserKnownHostsFile=/dev/null",
    "-o", "LogLevel=ERROR",
)  # fmt: skip
"""For `ssh` and `scp` to the hosts of a run."""
_PKCS8 = b"BEGIN PRIVATE KEY"


def read_private_key(path: Path) -> paramiko.PKey:
    """Read a private key without a passphrase. Raise OSError, or the errors of paramiko and cryptography."""
    text = path.read_bytes()
    if _PKCS8 not in text:
        return paramiko.PKey.from_path(path)
    # OpenSSL 3 writes this format, which paramiko cannot read.
    key = serialization.load_pem_private_key(text, password=None)
    openssh = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
    ).decode()
    for kind in (paramiko.RSAKey, paramiko.ECDSAKey, paramiko.Ed25519Key):
        try:
            return kind.from_private_key(io.StringIO(openssh))
        except paramiko.SSHException:
            continue
    raise ValueError(f"{type(key).__name__} is no kind of key that SSH has")


def pinned(known: paramiko.PKey | None) -> paramiko.MissingHostKeyPolicy:
    """Return a policy that accepts any key if none is `known`, and otherwise only that key."""

    class Pinned(paramiko.MissingHostKeyPolicy):
        def missing_host_key(self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey) -> None:
            if known is not None and key != known:
                raise paramiko.BadHostKeyException(hostname, key, known)

    return Pinned()


def write_key_pair(path: Path) -> str:
    """Generate an ed25519 key, write it to a new owner-only file, and return the public line.

    >>> public_key = write_key_pair(folder / "id_ed25519")  # doctest: +SKIP
    """
    key = Ed25519PrivateKey.generate()
    secret = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
    )
    create_private(path, secret)
    public = key.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return f"{public.decode()} nomad-testkit"
