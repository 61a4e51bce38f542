"""Copy images into the cloud's registry with skopeo."""

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import IO

from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.errors import ImageError
from nomad_testkit.programs import complete
from nomad_testkit.redaction import redact

STDIN = "/dev/stdin"
"""The path for the file that `copy` gets: it may have no name, or one with a colon, which skopeo cannot take."""
_PATIENCE = "30s"
_FATAL = re.compile(r'level=fatal msg=(".*")')


@dataclass(frozen=True, slots=True)
class Skopeo:
    """skopeo for one registry."""

    registry: str
    """The address and port at which this machine reaches the registry."""
    scratch: str
    """The directory for temporary files."""
    launcher: Sequence[str] = ("setpriv", "--pdeathsig", "KILL")
    environment: Mapping[str, str] | None = None

    def copy(self, source: str, image: Reference, section: str, *options: str, file: IO[bytes] | None = None) -> None:
        """Copy `source`, such as ``docker://redis:7``, to an image of a section. Raises ImageError with the reason."""
        # A digest may be that of the list of all platforms, which a registry takes only with all of their images.
        exact = ("--all", "--preserve-digests") if image.is_pinned else ()
        ended = complete(
            *(*self.launcher, "skopeo", "--tmpdir", self.scratch, "copy", "--quiet", "--remove-signatures"),
            *("--dest-tls-verify=false", "--dest-no-creds", *exact, *options),
            *(source, f"docker://{self.registry}/{image.stored(section)}{image.suffix}"),
            error=ImageError,
            stdin=file or "",
            env=self.environment,
        )
        if ended.returncode:
            raise ImageError(redact(_reason(ended.stderr)) or f"skopeo exited with status {ended.returncode}")

    def is_unknown(self, image: Reference) -> bool:
        """Return whether an image's own registry responds, with the error MANIFEST_UNKNOWN of the OCI's API."""
        ended = complete(
            *(*self.launcher, "skopeo", "--command-timeout", _PATIENCE, "inspect", "--raw", f"docker://{image.full}"),
            error=ImageError,
            env=self.environment,
        )
        return bool(ended.returncode) and "manifest unknown" in _reason(ended.stderr)


def _reason(stderr: str) -> str:
    """Return skopeo's error on one line, without the fields of its log.

    >>> _reason('time="2026-01-01T00:00:00Z" level=fatal msg="initializing source docker://x:1: manifest unknown"')
    'manifest unknown'
    """
    if fatal := _FATAL.search(stderr):
        with suppress(ValueError):
            stderr = json.loads(fatal[1])
    return re.sub(r"^initializing source \S+ ", "", " ".join(stderr.split()))
