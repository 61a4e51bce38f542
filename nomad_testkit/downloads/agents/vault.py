"""Get a Vault binary: from PATH, the cache, the official release, or conda-forge."""

import shutil
from pathlib import Path

from nomad_testkit.downloads.agents.binary import reported_version
from nomad_testkit.downloads.agents.tools import get_tool
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.tool_versions import VAULT_VERSION
from nomad_testkit.errors import AgentSourceError
from nomad_testkit.events import Progress


def get_vault(*, cache: Cache | None = None, progress: Progress) -> Path:
    """Return the `vault` of PATH, in any version, or else the known version. Raises AgentSourceError and CacheError."""
    if not (found := shutil.which("vault")):
        return get_tool("vault", VAULT_VERSION, cache=cache, progress=progress)
    path = Path(found)
    name, version = reported_version(path)
    if name != "vault":
        raise AgentSourceError(f"{path} is {name} {version}; expected vault")
    return path
