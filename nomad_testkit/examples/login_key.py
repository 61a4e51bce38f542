"""The private key that a user brings to log in to hosts."""

from pathlib import Path

from nomad_testkit.examples.tables import example_error
from nomad_testkit.ssh.keys import read_private_key


def public_line(path: Path) -> str:
    """Return the public key, as a line of authorized_keys, of a private key in OpenSSH or PEM format.

    Raise OSError if the file cannot be read, and ValueError, with the reason, if SSH cannot use the key.
    """
    try:
        key = read_private_key(path)
    except OSError:
        raise
    except TypeError as error:  # what cryptography raises if a passphrase is needed
        raise ValueError("which is protected by a passphrase") from error
    except Exception as error:  # of paramiko, cryptography or this package
        raise ValueError("which is no private key that SSH can use") from error
    return f"{key.get_name()} {key.get_base64()}"


def check_login(example: Path, key_pair: str, file: Path | None, *, declared: bool = True) -> None:
    """Raise ExampleError for a key pair without its private key, with which a run logs in, and for an unusable key."""
    key = "variable ssh_private_key_file"
    if file is None:
        if key_pair:
            found = "nothing" if declared else "nothing, which this example does not declare"
            expected = f"the file of the private key of the key pair {key_pair!r}, to log in to the hosts"
            raise example_error(example, key, found, expected)
        return
    expected = "a private key without a passphrase" + (f", that of the key pair {key_pair!r}" if key_pair else "")
    try:
        public_line(file)
    except OSError as error:
        found = f"{str(file)!r}, which cannot be read ({error.strerror or error})"
        raise example_error(example, key, found, expected) from error
    except ValueError as error:
        raise example_error(example, key, f"{str(file)!r}, {error}", expected) from error
