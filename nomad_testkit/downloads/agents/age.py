"""Report how far the default versions of Nomad and Consul are behind their latest releases."""

import hashlib
import time
from collections.abc import Sequence
from contextlib import suppress

from nomad_testkit.downloads.agents import release
from nomad_testkit.downloads.agents.binary import AgentName
from nomad_testkit.downloads.agents.sources import wanted
from nomad_testkit.downloads.agents.versions import finals, is_newer, newest
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.events import Progress
from nomad_testkit.settings import Settings
from nomad_testkit.words import counted

_DAY = 24 * 3600
_reported: set[str] = set()


def report_age(settings: Settings, progress: Progress) -> None:
    """Print a line for each agent whose version nobody chose and that has a later release, once per process."""
    for name, version, _ in wanted(settings):
        if version and version == getattr(Settings(), f"{name}_version") and f"{name}_version" not in settings.sources:
            line = _age(name, version, _releases(name))
            if line and line not in _reported:
                _reported.add(line)
                progress(line)


def _age(name: AgentName, default: str, releases: Sequence[str]) -> str:
    later = [version for version in releases if is_newer(version, default)]
    if not later:
        return ""
    series = {version.rpartition(".")[0] for version in later} - {default.rpartition(".")[0]}
    distance = counted(len(series), "feature release") if series else counted(len(later), "patch release")
    return (
        f"the default {name.title()} {default} is {distance} behind the latest, {newest(later)}; "
        f"set nomad_{name}_version to the version that you run"
    )


def _releases(name: AgentName) -> list[str]:
    """Query the site at most once a day: its list is long, and a machine without access waits for a time-out."""
    site = hashlib.sha256(release.site().encode()).hexdigest()[:12]
    file = Cache().root / f"{name}-releases-{site}.txt"
    with suppress(OSError):
        if 0 <= time.time() - file.stat().st_mtime < _DAY:
            return finals(file.read_text(errors="replace").split())
    releases = release.versions_if_reachable(name)
    with suppress(OSError):
        file.write_text("\n".join(releases))
    return releases
