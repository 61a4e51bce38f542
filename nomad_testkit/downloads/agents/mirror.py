"""A mirror of the release site, as a folder: hosts that do not reach the site install the agents from it."""

import zipfile
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.downloads.agents.binary import Agent, sha256_of
from nomad_testkit.downloads.agents.release import OFFICIAL_SITE, zip_name
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.events import Progress

RELEASES = OFFICIAL_SITE.removeprefix("https://")
"""The name of the site that is mirrored."""


def release_mirror(agents: Sequence[Agent], *, cache: Cache, progress: Progress) -> Path:
    """Return a folder with these agents at the paths of their releases, from the cache or made now. Raise CacheError.

    Each release has a zip and its SHA256SUMS, without the signature that only HashiCorp can make.
    """

    def make(folder: Path) -> None:
        for agent in agents:
            release = folder / agent.name / agent.version
            release.mkdir(parents=True)
            archive = pack(agent, release / zip_name(agent.name, agent.version))
            sums = release / f"{agent.name}_{agent.version}_SHA256SUMS"
            sums.write_text(f"{sha256_of(archive)}  {archive.name}\n")

    key: dict[str, str] = {agent.name: f"{agent.version} {agent.sha256}" for agent in agents}
    return cache.get("release-mirror", key, make, progress)


def pack(agent: Agent, archive: Path, *, compressed: bool = False) -> Path:
    """Pack an agent as its releases are packed; compression pays only if the archive leaves this machine."""
    method = zipfile.ZIP_DEFLATED if compressed else zipfile.ZIP_STORED
    with zipfile.ZipFile(archive, "w", method, compresslevel=1) as opened:
        opened.write(agent.path, agent.name)
    return archive
