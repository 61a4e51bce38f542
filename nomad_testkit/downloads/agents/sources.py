"""Try the sources of an agent in order, and explain why each of them failed."""

import json
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from nomad_testkit.downloads.agents import build, conda, golang, release
from nomad_testkit.downloads.agents.binary import Agent, AgentName, Source, require_agent
from nomad_testkit.downloads.agents.versions import known
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.sites import with_reason
from nomad_testkit.errors import AgentSourceError, Requirement, errors_as
from nomad_testkit.events import Progress
from nomad_testkit.files.formats import numbered
from nomad_testkit.settings import Settings

LATEST = "latest"
"""Stands for the newest release, which the release site knows."""
_KIND = "agents"


def get_agent(
    name: AgentName,
    version: str | None,
    *,
    binary: Path | None = None,
    cache: Cache | None = None,
    progress: Progress,
    meanwhile: Callable[[], object] = bool,
) -> Agent:
    """Return a checked binary of `name` in `version`, which may be ``latest``, or None for that of `binary`.

    If Go builds it, `meanwhile` is called while it does.

    The sources are, in this order: `binary`, the cache, the official release ($NOMAD_TESTKIT_RELEASES_URL, else
    https://releases.hashicorp.com), conda-forge, a build with Go. Raises AgentSourceError if a binary is another agent
    or version, or if no source has it, with the reason of each; and CacheError.
    """
    agent = _get(name, version, binary, cache or Cache(), progress, meanwhile)
    if known(name, agent.version) is None:
        progress(f"{name} {agent.version} is not tested with this release of nomad_testkit")
    return agent


def _get(
    name: AgentName,
    version: str | None,
    binary: Path | None,
    cache: Cache,
    progress: Progress,
    meanwhile: Callable[[], object],
) -> Agent:
    if binary is not None:
        return require_agent(binary, name, version)
    version = _resolved(name, version)
    if (cached := cached_agent(name, version, cache=cache)) is not None:
        return cached
    made = partial(_made, name, version, cache=cache, progress=progress)
    reasons = {}
    try:
        sha256 = release.published_sha256(name, version)
        return made("release", partial(release.download, name, version, sha256, progress=progress))
    except release.ReleaseUnavailable as error:
        reasons["Release"] = str(error)
        why = error.brief
    if lacking := build.preflight(name, version):
        reasons["Build"] = _listed(lacking)
    # What conda-forge has beside the known versions is worth a question only where Go cannot build the version.
    if conda.has_package(name, version) or lacking:
        try:
            return made("conda-forge", partial(conda.install, name, version, progress=with_reason(progress, why)))
        except conda.PackageUnavailable as error:
            reasons[conda.CHANNEL] = str(error)
            why = f"no package: {error}"
    if lacking:
        raise AgentSourceError(f"{name} {version} is not available. {_obstacles(name, reasons)}")
    program = build.program(name, version)
    return made("build", partial(golang.build, program, progress=with_reason(progress, why), meanwhile=meanwhile))


def next_source(name: AgentName, version: str | None, *, cache: Cache) -> Source | None:
    """Return where `get_agent` would probably get an agent from; None if it is in the cache."""
    version = _resolved(name, version)
    if cached_agent(name, version, cache=cache) is not None:
        return None
    try:
        release.published_sha256(name, version)
        return "release"
    except release.ReleaseUnavailable:
        return "build" if version in build.pinned_versions(name) else "conda-forge"


def preflight(name: AgentName, version: str | None, *, binary: Path | None = None, cache: Cache) -> list[Requirement]:
    """List what `get_agent` lacks to get `name` in `version`; downloads and builds nothing.

    Only if no other source has the agent, it asks the release site for checksums (about 3 s if that is unreachable),
    and then conda-forge.
    """
    try:
        if binary is not None:
            require_agent(binary, name, version)
            return []
        version = _resolved(name, version)
        if cached_agent(name, version, cache=cache) or conda.has_package(name, version):
            return []
    except AgentSourceError as error:
        return [Requirement(f"{name} {version or ''}".strip(), str(error))]
    if not (lacking := build.preflight(name, version)):
        return []
    reasons = {"Build": _listed(lacking)}
    for source, ask in (("Release", release.published_sha256), (conda.CHANNEL, conda.find)):
        try:
            ask(name, version)
            return []
        except AgentSourceError as error:
            reasons[source] = str(error)
    return [Requirement(f"{name} {version}", _obstacles(name, reasons))]


def get_agents(settings: Settings, *, cache: Cache | None = None, progress: Progress) -> list[Agent]:
    """Return Consul and Nomad in the versions of the settings, as `get_agent` does."""
    return [
        get_agent(name, version, binary=binary, cache=cache, progress=progress)
        for name, version, binary in wanted(settings)
    ]


def missing_agents(settings: Settings, *, cache: Cache) -> list[Requirement]:
    """List what `get_agents` lacks, as `preflight` does."""
    return [
        missing
        for name, version, binary in wanted(settings)
        for missing in preflight(name, version, binary=binary, cache=cache)
    ]


def wanted(settings: Settings) -> tuple[tuple[AgentName, str | None, Path | None], ...]:
    """Return each agent that the settings ask for, its version, and the binary if they name one.

    The version of a binary is whatever it is, unless the settings name one too.
    """
    agents: tuple[tuple[AgentName, str, Path | None], ...] = (
        ("consul", settings.consul_version, settings.consul_binary),
        ("nomad", settings.nomad_version, settings.nomad_binary),
    )
    return tuple(
        (name, None if binary and settings.source(f"{name}_version") == "default" else version, binary)
        for name, version, binary in agents
    )


def cached_agent(name: AgentName, version: str, *, cache: Cache) -> Agent | None:
    """Return an agent from the cache; None if it is not there. Raises AgentSourceError on other architectures."""
    sources: list[Source] = ["release", "conda-forge"]
    if version in build.pinned_versions(name):
        sources.append("build")
    for source in sources:
        if (content := cache.find(_KIND, _key(name, version, source))) is not None:
            return _entry(content, name, version, source)
    return None


def _resolved(name: AgentName, version: str | None) -> str:
    if version is None:
        raise AgentSourceError(f"found neither a version nor a binary of {name}; expected one of them")
    return release.newest_version(name) if version == LATEST else version


def _listed(lacking: Iterable[Requirement]) -> str:
    return "; ".join(f"lacks {item.what} ({item.remedy})" for item in lacking)


def _obstacles(name: AgentName, reasons: dict[str, str]) -> str:
    each = " ".join(f"{source}: {reason.removesuffix('.')}." for source, reason in reasons.items())
    return f"{each} Fix one of these, or name a {name} binary of your own"


def _made(
    name: AgentName, version: str, source: Source, make: Callable[[Path], Path], *, cache: Cache, progress: Progress
) -> Agent:
    """Return an agent from the cache, after `make` has put its binary there."""

    def make_checked(content: Path) -> None:
        path = make(content)
        with errors_as(AgentSourceError, f"the {source} of {name} {version} is refused", AgentSourceError):
            sha256 = require_agent(path, name, version).sha256
        # Hosts compare it after their download.
        (content / "agent.json").write_text(json.dumps(numbered({"sha256": sha256})))

    content = cache.get(_KIND, _key(name, version, source), make_checked, progress, what=f"{name} {version}")
    return _entry(content, name, version, source)


def _key(name: AgentName, version: str, source: Source) -> dict[str, str]:
    key = {"agent": name, "architecture": machine_architecture(), "source": source, "version": version}
    return key | {"recipe": build.recipe_digest(name, version)} if source == "build" else key


def _entry(content: Path, name: AgentName, version: str, source: Source) -> Agent:
    sha256 = json.loads((content / "agent.json").read_text())["sha256"]
    return Agent(name, version, content / name, sha256, source)
