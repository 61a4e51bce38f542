"""Which Packer and plugins a template needs, read from its files without running anything."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import FIRST_WITH_PLUGINS, Template, is_hcl
from nomad_testkit.downloads.agents.versions import satisfies
from nomad_testkit.downloads.tool_versions import PACKER_WITH_PLUGINS
from nomad_testkit.hcl.blocks import Block

OFFICIAL = "github.com/hashicorp/"
BUILT_IN = {
    "amazon": "1.2.1",
    "ansible": "1.0.3",
    "azure": "1.4.0",
    "docker": "1.0.8",
    "googlecompute": "1.1.0",
    "qemu": "1.0.9",
    "vagrant": "1.0.3",
    "virtualbox": "1.0.4",
    "vmware": "1.0.7",
    "vsphere": "1.1.1",
}
"""The plugins in PACKER_WITH_PLUGINS, with the versions that `go version -m packer` prints."""
_FIRST_WITH_BLOCK = {"data": "1.7.0", "local": "1.7.0"}


@dataclass(frozen=True, slots=True)
class Plugin:
    """An entry of `required_plugins`."""

    name: str
    source: str
    version: str

    @property
    def has_stand_in(self) -> bool:
        """Whether the Packer with built-in plugins has it, under the name that the template uses."""
        return self.name in BUILT_IN and self.source.lower() == OFFICIAL + self.name

    def is_among(self, installed: Mapping[str, Sequence[str]]) -> bool:
        """Return whether `program.installed_plugins` lists it in a version that fits."""
        return any(satisfies(one, self.version) for one in installed.get(self.source.rpartition("/")[2], ()))

    def __str__(self) -> str:
        return f"{self.source} {self.version}".strip()


@dataclass(frozen=True)
class Needs:
    """What a template needs of Packer."""

    constraints: tuple[tuple[str, str], ...]
    """Each constraint on Packer's version, and its reason."""
    plugins: tuple[Plugin, ...]
    undeclared: tuple[str, ...]
    """The plugins of BUILT_IN that it uses without requiring them, so that `packer init` does not install them."""

    @classmethod
    def of(cls, template: Path, version: tuple[int, ...] = FIRST_WITH_PLUGINS) -> Needs:
        """Read a file or directory as this version of Packer would. Raise PackerError if there is no template.

        What cannot be parsed is left to Packer, which reports it better.
        """
        outline = Outline.read(Template(template).argument(version))
        plugins = tuple(_plugins(outline))
        used = {kind.partition("-")[0] for kind in _types(outline)} | ({"amazon"} if outline.unread else set())
        undeclared = (used & BUILT_IN.keys()) - {plugin.name for plugin in plugins}
        return cls(tuple(_constraints(outline)), plugins, tuple(sorted(undeclared)))

    @property
    def version(self) -> str:
        """The versions in words, such as ``Packer >= 1.7.0 (a data block, node.pkr.hcl:1)``."""
        return "Packer " + (" and ".join(f"{one} ({why})" for one, why in self.constraints) or "in any version")

    def allows(self, version: str) -> bool:
        """Return whether a version of Packer can read the template."""
        return all(satisfies(version, constraint) for constraint, _ in self.constraints)

    @property
    def only_from_github(self) -> list[str]:
        """The plugins for which nothing can stand in if they are not installed and GitHub is unreachable."""
        if self.allows(PACKER_WITH_PLUGINS):
            return [str(plugin) for plugin in self.plugins if not plugin.has_stand_in]
        return [*map(str, self.plugins), *(OFFICIAL + name for name in self.undeclared)]


def _constraints(outline: Outline) -> Iterator[tuple[str, str]]:
    if not is_hcl(outline.argument):
        for file in outline.files.values():
            if least := file.value("min_packer_version"):
                yield f">= {least}", "min_packer_version"
        return
    for block in outline.readable("packer"):
        if isinstance(constraint := block.value("required_version"), str):
            yield constraint, f"required_version, {block.keys()['required_version']}"
    blocks = [(kind, place) for file in outline.files.values() for kind, place in file.keys().items()]
    newer = [(_FIRST_WITH_BLOCK[kind], kind, place) for kind, place in blocks if kind in _FIRST_WITH_BLOCK]
    newer += [("1.7.0", "required_plugins", block.place) for block in required_plugins(outline)]
    for first, kind, place in newer[:1]:
        yield f">= {first}", f"a {kind} block, {place}"


def required_plugins(outline: Outline) -> Iterator[Block]:
    """Yield the blocks `required_plugins`."""
    for block in outline.readable("packer"):
        with suppress(ValueError):
            yield from block.blocks("required_plugins")


def _plugins(outline: Outline) -> Iterator[Plugin]:
    for block in required_plugins(outline):
        for name in block.keys():  # noqa: SIM118
            wanted = block.value(name)
            facts = wanted if isinstance(wanted, dict) else {}
            yield Plugin(name, str(facts.get("source", name)), str(facts.get("version", "")))


def _types(outline: Outline) -> Iterator[str]:
    yield from (step.type for step in outline.loaded if step.kind == "data source")
    for build in outline.builds:
        yield from (build.type, *(step.type for step in build.steps if step.kind != "block"))
