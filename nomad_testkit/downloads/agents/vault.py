"""Get a Vault binary: from PATH, the cache, the official release, or conda-forge."""

from __future__ import annotations

import shutil
from pathlib import Path

from nomad_testkit.downloads.agents import conda, release
from nomad_testkit.downloads.agents.binary import reported_version
from nomad_testkit.downloads.agents.versions import VAULT_VERSION
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import AgentSourceError
from nomad_testkit.events import Progress


def get_vault(*, cache: Cache | None = None, progress: Progress) -> Path:
    """Return the `vault` of PATH, in any version, or else the known version. Raises AgentSourceError and CacheError."""
    if found := shutil.which("vault"):
        return _checked(Path(found))

    def make(folder: Path) -> None:
        try:
            sha256 = release.published_sha256("vault", VAULT_VERSION)
            _checked(release.download("vault", VAULT_VERSION, sha256, folder, progress))
        except release.ReleaseUnavailable as no_release:
            progress(f"no release of vault {VAULT_VERSION}: {no_release}")
            try:
                _checked(conda.install("vault", VAULT_VERSION, folder, progress))
            except conda.PackageUnavailable as no_package:
                raise AgentSourceError(
                    f"vault {VAULT_VERSION} is not available. Release: {no_release}. {conda.CHANNEL}: {no_package}. "
                    "Fix one of these, or put a vault binary in PATH"
                ) from no_package

    key = {"architecture": machine_architecture(), "version": VAULT_VERSION}
    return (cache or Cache()).get("vault", key, make, progress) / "vault"


def _checked(path: Path) -> Path:
    name, version = reported_version(path)
    if name != "vault":
        raise AgentSourceError(f"{path} is {name} {version}; expected vault")
    return path
