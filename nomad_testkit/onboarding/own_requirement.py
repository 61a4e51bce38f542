"""The line for a requirements.txt by which CI installs this copy of nomad-testkit.

It is never the bare name: pip would take whatever a package index offers under it. Installers record the source in
direct_url.json (https://packaging.python.org/en/latest/specifications/direct-url-data-structure/).
"""

import json
import re
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from nomad_testkit.errors import TestkitError
from nomad_testkit.onboarding.own_wheel import own_wheel
from nomad_testkit.redaction import hide_known

NAME = "nomad-testkit"
FILE = "requirements.txt"
WHEELS = ".nomad-testkit"
"""The directory for the wheel, beside FILE."""
_PACKAGE = Path(__file__).parents[1]
_THIS_MACHINE = re.compile(r"localhost|127\.[\d.]+|::1")


@dataclass(frozen=True, slots=True)
class OwnRequirement:
    """A requirement, and the wheel that it names."""

    line: str
    wheel: bytes = field(default=b"", repr=False)
    """Empty for a URL. Otherwise `line` is its path in the project."""

    def text(self) -> str:
        """Return the content of a requirements.txt."""
        comment = "# A copy of nomad-testkit. To update it, delete both, and run a newer `nomad-testkit init`.\n"
        return f"{comment if self.wheel else ''}{self.line}\n"


def own_requirement(package: Path = _PACKAGE) -> OwnRequirement:
    """Return the URL that the copy in `package` came from, if it needs no login; else a wheel of the running copy."""
    with suppress(OSError, ValueError, KeyError, TypeError, AttributeError):  # no record, or a damaged one
        (record,) = package.parent.glob("nomad_testkit-*.dist-info/direct_url.json")
        if url := _public_url(json.loads(record.read_text())):
            return OwnRequirement(f"{NAME} @ {url}")
    try:
        name, content = own_wheel()
    except TestkitError:  # it runs from a checkout without being installed; the line is listed as an obstacle
        return OwnRequirement(f"{NAME} @ file:///replace/with/the/source")
    return OwnRequirement(f"./{WHEELS}/{name}", content)


def _public_url(record: Any) -> str:
    """Return the recorded URL; nothing if CI may be unable to reach it, or if a part of it may be secret."""
    url, parts = record["url"], urlsplit(record["url"])
    if parts.scheme not in ("http", "https") or _THIS_MACHINE.fullmatch(parts.hostname or "localhost"):
        return ""
    if "@" in parts.netloc or re.search(r"[\s?#]", url) or any(hide_known(name) != name for name in url.split("/")):
        return ""
    if vcs := record.get("vcs_info"):
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    fragment = {
        "sha256": record.get("archive_info", {}).get("hashes", {}).get("sha256"),
        "subdirectory": record.get("subdirectory"),
    }
    given = "&".join(f"{key}={value}" for key, value in fragment.items() if value)
    return f"{url}#{given}" if given else str(url)
