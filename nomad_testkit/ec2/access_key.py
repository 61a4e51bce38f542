"""The access key of a cloud's owner: generated for each cloud, and never valid on AWS."""

import secrets
import string
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.files.private import create_private, replace_private
from nomad_testkit.redaction import remember

SECRET_KEY = "secret-access-key"  # noqa: S105
"""The file in a cloud's folder that holds its secret access key; only root can read it."""


@dataclass(frozen=True, slots=True)
class AccessKey:
    """An access key in the format of IAM."""

    access_key_id: str
    secret_access_key: str = field(repr=False)

    def __post_init__(self) -> None:
        remember(self.secret_access_key)

    @classmethod
    def generate(cls) -> AccessKey:
        """Generate a new access key.

        >>> made = AccessKey.generate()
        >>> made.access_key_id[:4], len(made.access_key_id), len(made.secret_access_key)
        ('AKIA', 20, 40)
        """
        alphabet = string.ascii_uppercase + "234567"
        key_id = "AKIA" + "".join(secrets.choice(alphabet) for _ in range(16))
        return cls(key_id, new_secret_key())

    @classmethod
    def of_cloud(cls, folder: Path, access_key_id: str | None) -> AccessKey:
        """Read the key of the cloud with this folder. Raises OSError.

        A cloud of release 0.1 has none and takes any, so it gets one when it is first asked for.
        """
        path = folder / SECRET_KEY
        if access_key_id is None and not path.exists():
            replace_private(path, new_secret_key())
        return cls(access_key_id or "embedded", path.read_text())

    def write(self, path: Path) -> None:
        """Write the secret key to a new file that only its owner can read."""
        create_private(path, self.secret_access_key)

    def environment(self) -> dict[str, str]:
        """Return the environment variables in which AWS SDKs look for credentials."""
        return {"AWS_ACCESS_KEY_ID": self.access_key_id, "AWS_SECRET_ACCESS_KEY": self.secret_access_key}


def new_secret_key(length: int = 40) -> str:
    """Generate a random secret access key; moto's models call it with a length."""
    return "".join(secrets.choice(string.ascii_letters + string.digits + "+/") for _ in range(length))
