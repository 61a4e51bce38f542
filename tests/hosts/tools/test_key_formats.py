"""The private keys that ssh-keygen writes can be a run's login key."""

import subprocess
from pathlib import Path

import pytest

from nomad_testkit import Example
from nomad_testkit.errors import ExampleError
from nomad_testkit.ssh import SshConnection

pytestmark = pytest.mark.ci


def with_key(path: Path, *options: str) -> Example:
    subprocess.run(["ssh-keygen", "-q", "-t", "ecdsa", "-a", "1", *options, "-f", path], check=True)
    return Example.load("nomad-consul-colocated-cluster").replace(ssh_key_name="mine", ssh_private_key_file=str(path))


@pytest.mark.parametrize("options", [(), ("-m", "PEM"), ("-m", "PKCS8"), ("-m", "PKCS8", "-t", "rsa")])
def test_every_format_is_read_without_a_passphrase(tmp_path: Path, options: tuple[str, ...]) -> None:
    plain, locked = tmp_path / "plain", tmp_path / "locked"
    assert with_key(plain, *options, "-N", "").ssh_private_key_file == plain
    assert SshConnection("127.0.0.1", "admin", plain)._load_key().can_sign()
    said = f"ssh_private_key_file: found '{locked}', which is protected by a passphrase; expected a private key without"
    with pytest.raises(ExampleError, match=said):
        with_key(locked, *options, "-N", "secret phrase")
