"""The line for a requirements.txt that installs this copy of nomad-testkit again.

It is never the bare name: pip would take whatever a package index offers under it. Installers record the source in
direct_url.json (https://packaging.python.org/en/latest/specifications/direct-url-data-structure/).
"""

import json
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from nomad_testkit.redaction import hide_known

NAME = "nomad-testkit"
_PACKAGE = Path(__file__).parents[1]
_REMEDY = "replace it with the URL of a repository or wheel that CI can reach"
_VARIABLES = re.compile(r"\$\{\w+\}(:\$\{\w+\})?")
"""A login that pip takes from the environment."""


@dataclass(frozen=True, slots=True)
class OwnRequirement:
    """A requirement, and why it may not work on another machine."""

    line: str
    warning: str = ""

    def text(self) -> str:
        """Return the content of a requirements.txt."""
        return (f"# {self.warning}\n" if self.warning else "") + f"{self.line}\n"


_UNKNOWN = OwnRequirement(
    f"{NAME} @ file:///replace/with/the/source",
    f"the source of this copy of {NAME} is unknown, so the requirement is a placeholder: {_REMEDY}",
)


def own_requirement(package: Path = _PACKAGE) -> OwnRequirement:
    """Return the requirement for the copy in the folder `package`."""
    try:
        return _from_record(_record(package.parent))
    except OSError, ValueError, KeyError, TypeError, AttributeError:  # no record, or a damaged one
        return _UNKNOWN


def _record(folder: Path) -> Any:
    """Return the source of the copy in `folder`, and not that of another one that is installed too."""
    if records := list(folder.glob("nomad_testkit-*.dist-info/direct_url.json")):
        (record,) = records
        return json.loads(record.read_text())
    # An editable installation, or none: the code runs from its checkout.
    if tomllib.loads((folder / "pyproject.toml").read_text())["project"]["name"] != NAME:
        raise ValueError(f"{folder} is another project")
    return {"url": folder.resolve().as_uri(), "dir_info": {"editable": True}}


def _from_record(record: Any) -> OwnRequirement:
    parts = urlsplit(record["url"])
    login, _, host = parts.netloc.rpartition("@")
    # The user of SSH, such as git, is no secret; that of HTTPS may be a token, and so may a query.
    harmless = not login or _VARIABLES.fullmatch(login) or (parts.scheme == "ssh" and ":" not in login)
    url = f"{parts.scheme}://{parts.netloc if harmless else host}{parts.path}"
    if vcs := record.get("vcs_info"):
        url = url.replace("file:///", "file://localhost/", 1)  # pip 23 refuses a repository's URL without a host
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    fragment = {
        "sha256": record.get("archive_info", {}).get("hashes", {}).get("sha256"),
        "subdirectory": record.get("subdirectory"),
    }
    if given := "&".join(f"{key}={value}" for key, value in fragment.items() if value):
        url += f"#{given}"
    if not parts.scheme or re.search(r"\s", url) or any(hide_known(name) != name for name in parts.path.split("/")):
        return _UNKNOWN
    line = f"--editable {url}" if record.get("dir_info", {}).get("editable") else f"{NAME} @ {url}"
    if parts.scheme == "file":
        return OwnRequirement(line, f"{NAME} was installed from a local path, which CI will not have: {_REMEDY}")
    if not harmless or parts.query:
        return OwnRequirement(line, "the URL's login or query is left out, as it may be secret: give CI its own access")
    return OwnRequirement(line)
