"""Choose a Packer that can build a template: the one in PATH if it fits, or else one that is downloaded."""

import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from nomad_testkit.amis.packer import program
from nomad_testkit.amis.packer.needs import BUILT_IN, OFFICIAL, Needs, Plugin
from nomad_testkit.amis.packer.program import FIRST_WITHOUT_PLUGINS, Binary, Template
from nomad_testkit.downloads.agents.tools import ToolUnavailable, cached_tool, get_tool
from nomad_testkit.downloads.agents.versions import is_newer, named_versions
from nomad_testkit.downloads.tool_versions import PACKER_VERSION, PACKER_WITH_PLUGINS
from nomad_testkit.errors import LATER, PackerError, PreflightError, Requirement
from nomad_testkit.events import Progress


@dataclass(frozen=True)
class Choice:
    """A Packer that fits a template."""

    binary: Binary
    replaced: tuple[Plugin, ...] = ()
    """The required plugins that cannot be installed. The built-in ones stand in, in a copy that does not list them."""

    @property
    def built_in(self) -> list[str]:
        """The names of those plugins."""
        return [plugin.name for plugin in self.replaced]

    @property
    def is_outdated(self) -> bool:
        """Whether it is older than any that would be downloaded, so that it may not know all of a template."""
        return is_newer(PACKER_WITH_PLUGINS, self.binary.number)

    @property
    def limit(self) -> str:
        """What to try if it does not know a part of a template."""
        if self.binary.number != PACKER_WITH_PLUGINS:
            return f"This is {self.binary}."
        return (
            f"This is {self.binary}, with the plugin amazon {BUILT_IN['amazon']} built in. Newer features need a "
            "higher required_version or an entry in required_plugins, and access to GitHub."
        )

    def substitutions(self) -> list[str]:
        """Return a line for each plugin that a built-in one stands in for."""
        return [
            f"the plugin {plugin.name} {BUILT_IN[plugin.name]} that is built into Packer {PACKER_WITH_PLUGINS} stands "
            f"in for {plugin}, which `packer init` could not download"
            for plugin in self.replaced
        ]


class _DoesNotFit(Exception):
    """Why one Packer cannot build the template."""


def choose(template: Path, progress: Progress, *, from_path: bool = True) -> Choice:
    """Return a Packer for a template, after installing its plugins. It writes nothing into the template's directory.

    Without `from_path`, the Packer in PATH does not count.

    Raise PreflightError with what the template needs and why no Packer fits, PackerError if there is no template or
    Packer refuses it, and AgentSourceError if a download fails its verification.
    """
    needs, reasons = Needs.of(template), []
    for get, installs in _candidates(needs, progress, from_path):
        try:
            return _fitted(program.identify(get()), template, installs)
        except (_DoesNotFit, ToolUnavailable) as reason:
            reasons.append(str(reason))
    plugins = ", ".join([*map(str, needs.plugins), *(OFFICIAL + name for name in needs.undeclared)])
    what = f"{needs.version}{f' with {plugins}' if plugins else ''}, to build {template}"
    remedy = "put such a Packer in PATH, and install its plugins with `packer init` or `packer plugins install`"
    raise PreflightError([Requirement(what, "\n    ".join([remedy, *dict.fromkeys(reasons)]))])


def _candidates(needs: Needs, progress: Progress, from_path: bool) -> Iterator[tuple[Callable[[], Path], bool]]:
    """Yield how to get each Packer that may fit, the best first, and whether to install undeclared plugins for it."""
    if from_path and (found := shutil.which("packer")):
        yield Path(found).absolute, False
    get = partial(get_tool, "packer", progress=progress)
    current = [version for version in _versions(needs) if version != PACKER_WITH_PLUGINS][:1]
    if needs.allows(PACKER_WITH_PLUGINS):
        # A machine that does not reach the release site hardly reaches GitHub, where a current Packer's plugins are.
        for version in () if needs.undeclared else current:
            yield partial(get, version, only_release=True), False
        yield partial(get, PACKER_WITH_PLUGINS), False
    for version in current:
        yield partial(get, version), True


def _versions(needs: Needs) -> list[str]:
    """List the versions to download that the template allows: the known ones, or else those that it names."""
    named = [version for constraint, _ in needs.constraints for version in named_versions(constraint)]
    return list(filter(needs.allows, (PACKER_VERSION, PACKER_WITH_PLUGINS))) or list(filter(needs.allows, named))


def _fitted(binary: Binary, template: Path, installs: bool) -> Choice:
    needs = Needs.of(template, binary.version)
    if not needs.allows(binary.number):
        raise _DoesNotFit(f"{binary} has another version")
    for name in _lacking(binary, needs.undeclared):
        if not installs:
            raise _DoesNotFit(f"{binary} lacks the plugin {name}, which the template uses without required_plugins")
        if failure := program.install_plugin(binary, OFFICIAL + name):
            raise _DoesNotFit(f"{binary} cannot install {OFFICIAL}{name}: {failure}")
    if not needs.plugins:
        return Choice(binary)
    failed, words = program.initialize(binary, Template(template))
    missing = tuple(plugin for plugin in needs.plugins if plugin.source.lower() in failed)
    if failed and not (missing and binary.number == PACKER_WITH_PLUGINS):
        raise _DoesNotFit(f"{binary} cannot install {', '.join(failed)}: {words}")
    if lost := [str(plugin) for plugin in missing if not plugin.has_stand_in]:
        raise _DoesNotFit(f"{binary} cannot install {', '.join(lost)}, and has nothing to stand in: {words}")
    return Choice(binary, missing)


def _lacking(binary: Binary, plugins: tuple[str, ...]) -> list[str]:
    if not plugins or binary.version < FIRST_WITHOUT_PLUGINS:
        return []
    installed = program.installed_plugins(binary)
    return [name for name in plugins if name not in installed]


def requirement(what: str, template: Path, progress: Progress, *, optional: bool) -> Requirement:
    """Report which Packer on this machine fits a template, without downloading anything.

    An optional Packer is for whichever template comes later, when the machine may be offline.
    """
    try:
        needs = Needs.of(template)
    except PackerError as error:
        return Requirement(what, "correct nomad_template", where=str(error), optional=optional)
    cached = (cached_tool("packer", version) for version in _versions(needs))
    unfit, from_path = [], True
    for path in filter(None, (shutil.which("packer"), *cached)):
        try:
            binary = program.identify(Path(path))
            own = Needs.of(template, binary.version)
            if not own.allows(binary.number):
                unfit.append(f"{binary} does not fit")
            elif Choice(binary).is_outdated and needs.allows(PACKER_WITH_PLUGINS):
                unfit.append(f"{binary} is too old for many templates")
                from_path = False
            elif lacking := _not_at_hand(binary, own):
                unfit.append(f"{binary} lacks the plugin {', '.join(lacking)}")
            else:
                return Requirement.met(what, str(binary), optional=optional)
        except PackerError as error:
            unfit.append(str(error))
    where = "; ".join([f"the template needs {needs.version}", *unfit])
    if not _versions(needs):
        return Requirement(what, "put such a Packer in PATH", where=where, optional=optional)

    def make() -> None:
        choose(template, progress, from_path=from_path)
        if optional:
            get_tool("packer", PACKER_WITH_PLUGINS, progress=progress)

    remedy = "downloaded at first use, or by --fix"
    if optional:
        remedy += " --optional"
    return Requirement(what, remedy, LATER, where, optional=optional, make=make)


def _not_at_hand(binary: Binary, needs: Needs) -> list[str]:
    """List the plugins that would have to be downloaded."""
    stands_in = binary.number == PACKER_WITH_PLUGINS
    required = [plugin for plugin in needs.plugins if not (stands_in and plugin.has_stand_in)]
    installed = program.installed_plugins(binary) if required else {}
    absent = [str(one) for one in required if not one.is_among(installed)]
    return [*absent, *_lacking(binary, needs.undeclared)]
