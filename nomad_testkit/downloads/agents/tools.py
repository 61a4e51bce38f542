"""Get a tool that runs on this machine, such as Packer: from the cache, the official release, or conda-forge."""

from pathlib import Path

from nomad_testkit.downloads.agents import conda, release
from nomad_testkit.downloads.agents.binary import Tool, reported_version
from nomad_testkit.downloads.agents.versions import project
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.sites import with_reason
from nomad_testkit.errors import AgentSourceError
from nomad_testkit.events import Progress


class ToolUnavailable(AgentSourceError):
    """No source has this version. A download that fails its verification is an AgentSourceError instead."""


def cached_tool(name: Tool, version: str, *, cache: Cache | None = None) -> Path | None:
    """Return a tool from the cache; None if it is not there. Raise CacheError."""
    content = (cache or Cache()).find(name, _key(version))
    return content and content / name


def get_tool(
    name: Tool, version: str, *, cache: Cache | None = None, progress: Progress, only_release: bool = False
) -> Path:
    """Return the binary of a tool in one version. Raise ToolUnavailable, AgentSourceError and CacheError."""

    def fetch(folder: Path) -> Path:
        try:
            return release.download(name, version, release.published_sha256(name, version), folder, progress)
        except release.ReleaseUnavailable as no_release:
            reasons = f"{name} {version} is not available. Release: {no_release}"
            if only_release:
                raise ToolUnavailable(reasons) from no_release
            why = no_release.brief
        try:
            return conda.install(name, version, folder, with_reason(progress, why))
        except conda.PackageUnavailable as no_package:
            raise ToolUnavailable(
                f"{reasons}. {conda.CHANNEL}: {no_package}. Fix one of these, or put a {name} binary in PATH"
            ) from no_package

    def make(folder: Path) -> None:
        found = reported_version(fetch(folder))
        if found != (project(name), version):
            raise AgentSourceError(f"the download of {name} {version} is refused: it is {' '.join(found)}")

    return (cache or Cache()).get(name, _key(version), make, progress, what=f"{name} {version}") / name


def _key(version: str) -> dict[str, str]:
    return {"architecture": machine_architecture(), "version": version}
