"""With cached releases, get each version of Consul and Nomad at the moment when a build downloads it."""

import re
from dataclasses import replace
from pathlib import Path

from nomad_testkit import substitutions
from nomad_testkit.downloads.agents import release
from nomad_testkit.downloads.agents.binary import Agent, AgentName
from nomad_testkit.downloads.agents.mirror import release_mirror
from nomad_testkit.downloads.agents.sources import get_agent, wanted
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import AgentSourceError, headline
from nomad_testkit.events import Progress
from nomad_testkit.settings import Settings

_RELEASE = re.compile(rf"{re.escape(release.OFFICIAL_SITE)}/(\w+)/(\d+\.\d+\.\d+[\w.+-]*)/([^/]+)")


class CachedReleases:
    """The downloads of one build."""

    def __init__(self, settings: Settings, progress: Progress) -> None:
        self._settings, self._progress = settings, progress
        self._agents: dict[tuple[AgentName, str], Agent | None] = {}
        self.refusals: list[str] = []
        """A line for each URL that got HTTP 404."""

    def folder_for(self, url: str) -> Path | None:
        """Return a mirror with the file at a URL of the release site; None if there is none. Raise CacheError."""
        parts = _RELEASE.fullmatch(url)
        product, version, file = parts.groups() if parts else ("", "", "")
        for name, _, _ in wanted(self._settings):
            if name != product or file not in (release.zip_name(name, version), f"{name}_{version}_SHA256SUMS"):
                continue
            if (name, version) not in self._agents:
                self._agents[name, version] = self._agent(name, version)
            if agent := self._agents[name, version]:
                return release_mirror([agent], cache=Cache(), progress=self._progress)
            self._refuse(url, f"{name} {version} was never released")
            return None
        self._refuse(url, f"it has only Consul and Nomad for linux_{machine_architecture()}, without signatures")
        return None

    def _agent(self, name: AgentName, version: str) -> Agent | None:
        """Return a version, or in its place that of the settings; None for one that does not exist."""
        try:
            return get_agent(name, version, progress=self._progress)
        except AgentSourceError as error:
            self._progress(headline(error))
        if _was_never_released(name, version):
            return None
        ((chosen, binary),) = [(chosen, binary) for one, chosen, binary in wanted(self._settings) if one == name]
        stand_in = get_agent(name, chosen, binary=binary, progress=self._progress)
        substitutions.state(
            f"{name} {stand_in.version} stands in for {version}, which the build downloads and nomad_cached_releases "
            f"cannot get (--nomad-{name}-version chooses the version)",
            self._progress,
        )
        return replace(stand_in, version=version)

    def _refuse(self, url: str, why: str) -> None:
        self.refusals.append(f"nomad_cached_releases has answered {url} with HTTP 404: {why}")
        self._progress(self.refusals[-1])


def _was_never_released(name: AgentName, version: str) -> bool:
    """Return whether the official site lists its final releases, and not this one. A mirror need not be complete."""
    if release.site() != release.OFFICIAL_SITE or not re.fullmatch(r"[\d.]+", version):
        return False
    released = release.versions_if_reachable(name)
    return bool(released) and version not in released
