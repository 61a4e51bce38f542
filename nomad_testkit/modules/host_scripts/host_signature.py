"""Check the signature of a release's SHA256SUMS with HashiCorp's key, or another that the user names.

    python3 host_signature.py --key FILE SHA256SUMS SIGNATURE

exits with status 0 if it is valid, otherwise with 1 and the reason on standard error. It needs gpgv, or else gpg,
which is all that Amazon Linux 2023 has.
"""

from __future__ import annotations

import argparse
import base64
import binascii
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

KEY = Path(__file__).resolve().parent / "hashicorp.asc"
# The fingerprint that the key in `KEY` must have (https://www.hashicorp.com/security).
FINGERPRINT = "C874011F0AB405110D02105534365D9472D7468F"
SECONDS = 30.0


def signature_fault(sums: Path, signature: Path, key: Path = KEY) -> str:
    """Return why a file is not signed with a key of the file `key`; empty if it is."""
    try:
        ring = binary(key.read_bytes())
    except (OSError, ValueError) as error:
        return f"the key {key} cannot be read: {error}"
    with tempfile.TemporaryDirectory(prefix="nomad-testkit-key-") as folder:
        Path(folder, "ring.gpg").write_bytes(ring)
        options = ["--homedir", folder, "--status-fd", "1", "--keyring", f"{folder}/ring.gpg"]
        command = ["gpgv", *options]
        if not shutil.which("gpgv"):
            command = ["gpg", "--batch", "--no-default-keyring", "--trust-model", "always", *options, "--verify"]
        try:
            done = subprocess.run(
                [*command, str(signature), str(sums)],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=SECONDS,
                check=False,
            )
        except FileNotFoundError:
            return "neither gpgv nor gpg is installed: install the package gpgv (Debian, Ubuntu) or gnupg2 (others)"
        except subprocess.TimeoutExpired:
            return f"{command[0]} did not end within {SECONDS:.0f} s"
    lines = [line.split()[1:] for line in done.stdout.decode("utf-8", "replace").splitlines() if "[GNUPG:]" in line]
    status = {words[0]: words[1:] for words in lines if words}
    if "BADSIG" in status:
        return f"the signature, by the key {status['BADSIG'][0]}, does not match the file"
    # The last word is the fingerprint of the primary key, the first that of the signing key.
    signers = [words[-1] for words in lines if words[:1] == ["VALIDSIG"]]
    if (key != KEY and signers) or FINGERPRINT in signers:
        return ""
    signers += [words[1] for words in lines if words[:1] == ["ERRSIG"]]
    if signers:
        return f"it is signed by {', '.join(signers)}, expected {FINGERPRINT if key == KEY else f'a key of {key}'}"
    said = done.stderr.decode("utf-8", "replace").strip().splitlines()
    return f"it is no signature: {said[0] if said else 'gpgv says nothing'}"


def binary(key: bytes) -> bytes:
    """Return public keys without ASCII armour, which gpgv does not read. Raise ValueError."""
    lines = key.decode("latin-1").split()
    if "-----BEGIN" not in lines:
        return key
    return b"".join(map(_decoded, key.decode("latin-1").split("-----BEGIN")[1:]))


def _decoded(block: str) -> bytes:
    body = [line.strip() for line in block.splitlines()[1:]]
    if not any(line.startswith("-----END") for line in body):
        raise ValueError("its end is missing")
    body = body[: next(index for index, line in enumerate(body) if line.startswith("-----END"))]
    if "" in body:  # headers, such as `Version:`, end with an empty line
        body = body[body.index("") + 1 :]
    try:
        return base64.b64decode("".join(line for line in body if not line.startswith("=")), validate=True)
    except binascii.Error as error:
        raise ValueError(f"its base64 is damaged: {error}") from None


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the script and return its exit status."""
    made = argparse.ArgumentParser(description="Check the signature of a release's SHA256SUMS.")
    made.add_argument("sums", type=Path)
    made.add_argument("signature", type=Path)
    made.add_argument("--key", type=Path, default=KEY, help="the public key (default: HashiCorp's)")
    options = made.parse_args(arguments)
    reason = signature_fault(options.sums, options.signature, options.key)
    if reason:
        print(reason, file=sys.stderr)
    return 1 if reason else 0


if __name__ == "__main__":
    sys.exit(main())
