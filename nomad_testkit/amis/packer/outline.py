"""What a Packer template would run, read from its files: even `packer inspect` runs data sources and plugins."""

import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from nomad_testkit.amis.packer.program import HCL, USER, Declarations, Template, is_hcl
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.hcl.blocks import UNKNOWN, Block
from nomad_testkit.hcl.syntax import ParseError
from nomad_testkit.hcl.var_files import in_file
from nomad_testkit.hcl.variables import Declaration, declared_in

_PASSIVE = {"packer", "variable", "variables", "local", "locals", "source", "data", "build"}
_PASSIVE_LEGACY = {"description", "min_packer_version", "variables", "sensitive-variables", "builders"}
_PASSIVE_IN_BUILD = {"name", "description", "sources", "source"}
_PROVISIONERS = ("provisioner", "error-cleanup-provisioner")
_LEGACY_STEPS = {"provisioners": "provisioner", "error-cleanup-provisioner": "provisioner"}
_LEGACY_STEPS |= {"post-processors": "post-processor"}
_COMPUTED = re.compile(r"[$%{]\{")


@dataclass(frozen=True)
class Step:
    """A provisioner, post-processor, data source or plugin, or a block that is not known."""

    kind: str
    type: str
    place: str
    block: Block | None = None


@dataclass(frozen=True)
class Build:
    """One use of a source; in a legacy template, a builder."""

    type: str
    blocks: tuple[Block, ...]
    """The source, and the block in `build` that adds to it, if there is one."""
    names: tuple[str, ...]
    """What -only and a step's `only` may call it; the plain name comes first."""
    steps: tuple[Step, ...]

    def keys(self) -> dict[str, str]:
        """Map its settings to their places."""
        return {key: place for block in self.blocks for key, place in block.keys().items()}

    def value(self, key: str) -> Any:
        """Return a setting as it is written; None without it."""
        return next((block.value(key) for block in self.blocks if key in block.keys()), None)  # noqa: SIM118

    def may_match(self, only: str) -> bool:
        """Return whether Packer may run it with this -only; in doubt it may."""
        if not re.fullmatch(r"[\w.*, -]+", only) or any(_COMPUTED.search(name) for name in self.names):
            return True
        return any(fnmatchcase(name, glob) for name in self.names for glob in only.split(","))


@dataclass
class Outline:
    """A parsed template."""

    argument: Path
    """The file or directory that Packer reads."""
    files: dict[Path, Block] = field(default_factory=dict)
    builds: list[Build] = field(default_factory=list)
    loaded: list[Step] = field(default_factory=list)
    """What runs whichever build is chosen."""
    unread: list[str] = field(default_factory=list)
    """The places that cannot be parsed, each with the reason."""
    defaults: dict[str, Any] = field(default_factory=dict, repr=False)
    locals: dict[str, Any] = field(default_factory=dict, repr=False)

    @classmethod
    def read(cls, argument: Path) -> Outline:
        """Read the file or directory of `Template.argument`."""
        outline = cls(argument)
        paths = [path for path in sorted(argument.iterdir()) if path.name.endswith(HCL)] if argument.is_dir() else []
        for path in paths or [argument]:
            try:
                outline.files[path] = _read_file(path)
            except ValueError as error:
                outline.unread.append(str(error))
        try:
            if is_hcl(argument):
                outline._read_hcl()
            elif outline.files:
                outline._read_legacy(outline.files[argument])
        except ValueError as error:
            outline.unread.append(str(error))
        return outline

    def _blocks(self, kind: str, labels: int = 0) -> list[Block]:
        return [block for file in self.files.values() for block in file.blocks(kind, labels)]

    def readable(self, kind: str, labels: int = 0) -> list[Block]:
        """List the outermost blocks of a kind, except in files where they are malformed."""
        found: list[Block] = []
        for file in self.files.values():
            with suppress(ValueError):
                found += file.blocks(kind, labels)
        return found

    def amazon_builds(self, only: str) -> list[Build]:
        """List the builds on EC2 that -only may select; every such source if the builds cannot be read."""
        builds = [build for build in self.builds if build.may_match(only)]
        if self.unread:
            builds = [Build(source.labels[0], (source,), (), ()) for source in self.readable("source", 2)]
        return [build for build in builds if build.type.startswith("amazon-")]

    @property
    def declared(self) -> dict[str, Declaration]:
        """The variables of a template in HCL."""
        files = self.files.values() if is_hcl(self.argument) else ()
        return {name: one for file in files for name, one in declared_in(file).items()}

    @property
    def folder(self) -> Path:
        """The folder of its files."""
        return self.argument if self.argument.is_dir() else self.argument.parent

    @property
    def sensitive(self) -> frozenset[str]:
        """The variables whose values Packer hides."""
        names = [name for name, one in self.declared.items() if one.sensitive]
        listed = (file.value("sensitive-variables") for file in self.files.values())
        names += [str(name) for one in listed if isinstance(one, list) for name in one]
        return frozenset(names).intersection(self.defaults)

    def _read_hcl(self) -> None:
        self.defaults = {block.labels[0]: block.value("default") for block in self._blocks("variable", 1)}
        self.defaults |= _values(self._blocks("variables"))
        self.locals = _values(self._blocks("locals"))
        self.locals |= {block.labels[0]: block.value("expression") for block in self.readable("local", 1)}
        self.loaded += [step for file in self.files.values() for step in _others(file, _PASSIVE)]
        self.loaded += [Step("data source", block.labels[0], block.place, block) for block in self._blocks("data", 2)]
        for block in (one for packer in self._blocks("packer") for one in packer.blocks("required_plugins")):
            self.loaded += [Step("plugin", name, place, block) for name, place in block.keys().items()]
        sources = {".".join(block.labels): block for block in self._blocks("source", 2)}
        for build in self._blocks("build"):
            steps, listed = tuple(_steps(build)), build.value("sources") or []
            if not isinstance(listed, list):
                raise ValueError(f"{build.place}: only Packer can evaluate its sources")
            uses: list[tuple[str, tuple[Block, ...]]] = [(str(name), ()) for name in listed]
            uses += [(block.labels[0], (block,)) for block in build.blocks("source", 1)]
            for reference, more in uses:
                source = sources.get(".".join(reference.split(".")[-2:]))
                if source is None:
                    raise ValueError(f"{build.place}: found no source {reference}")
                kind, name = source.labels
                names = [f"{kind}.{one}" for one in (name, *(block.value("name") for block in more)) if one]
                names += [f"{build.value('name')}.{one}" for one in names if build.value("name")]
                self.builds.append(Build(kind, (source, *more), tuple(names), steps))

    def _read_legacy(self, file: Block) -> None:
        used = USER.findall("".join(map(file.text, file.keys())))
        self.defaults = dict.fromkeys(used, "") | _values(file.blocks("variables"))
        self.loaded += [one for one in _others(file, {*_PASSIVE_LEGACY, *_LEGACY_STEPS}) if one.type[:1] != "_"]
        steps = tuple(step for key, kind in _LEGACY_STEPS.items() for step in _legacy_steps(file, key, kind))
        for block in file.blocks("builders"):
            kind = str(block.value("type"))
            self.builds.append(Build(kind, (block,), (str(block.value("name") or kind),), steps))

    def values(self, template: Template) -> Values:
        """Return the variables' values in Packer's order of precedence. Raise ExampleError for a damaged file."""
        given: dict[str, Any] = {}
        if is_hcl(self.argument):
            given = {name: os.environ[f"PKR_VAR_{name}"] for name in self.defaults if f"PKR_VAR_{name}" in os.environ}
        automatic = sorted(self.argument.glob("*.auto.pkrvars.*")) if self.argument.is_dir() else []
        for file in (*(path for path in automatic if path.suffix in (".hcl", ".json")), *template.var_files):
            given |= {one.name: one.value if one.parsed else UNKNOWN for one in in_file(file, self.defaults)}
        variables = {**self.defaults, **given, **template.variables}
        types = {name: one.implied_type for name, one in self.declared.items() if one.type or not one.required}
        return Values(variables, self.locals, is_hcl(self.argument), types, self.folder, Path.cwd())

    def login(self, template: Template) -> str:
        """Return the chosen build's `ssh_username`; empty if only Packer can tell."""
        values = self.values(template)
        names = {values.of(build.value("ssh_username")) for build in self.amazon_builds(template.only)}
        return name if len(names) == 1 and isinstance(name := names.pop(), str) and name != UNKNOWN else ""

    def source_names(self, template: Template) -> list[str | None]:
        """List the names in the chosen build's lookups of source AMIs; None is one that only Packer can compute."""
        values = self.values(template)
        blocks = [block for block in self.readable("data", 2) if block.labels[0] == "amazon-ami"]
        try:
            for build in self.amazon_builds(template.only):
                blocks += [lookup for block in build.blocks for lookup in block.blocks("source_ami_filter")]
        except ValueError:  # a dynamic block
            return [None]
        filters = [values.referred(block.value("filters")) for block in blocks]
        return [values.text(one.get("name", "")) if isinstance(one, dict) else None for one in filters]

    def declarations(self) -> Declarations:
        """Return what `packer.inspect` would."""
        values = self.values(Template(self.argument))
        found = {name: values.of(value) for name, value in values.variables.items()}
        texts = {name: one if one is None or isinstance(one, str) else json.dumps(one) for name, one in found.items()}
        prefix = "*" if is_hcl(self.argument) else ""
        builds = [(f"{prefix}{build.names[0]}", build.type) for build in self.builds]
        return Declarations(texts, builds, list(self.files), self.sensitive)


def _read_file(path: Path) -> Block:
    """Parse a file. Raise ValueError with the position, and without any of the text."""
    try:
        text = path.read_bytes().decode("utf-8-sig")  # strictly, since a run builds an edited copy of it
    except (OSError, UnicodeError) as error:
        raise ValueError(f"{path.name}: cannot be read ({type(error).__name__})") from None
    try:
        return Block.parse(text, path.name, is_json=not path.name.endswith(".pkr.hcl"), unique=True)
    except ParseError as error:
        raise ValueError(f"{path.name}:{error.line}: {error.what}") from None
    except ValueError as error:
        raise ValueError(f"{path.name}: {error}") from None


def _legacy_steps(file: Block, key: str, kind: str) -> Iterator[Step]:
    """Yield the steps of a legacy template. A post-processor may be just its type, also within a chain."""
    yield from (Step(kind, str(block.value("type")), block.place, block) for block in file.nested(key))
    chains = file.value(key)
    for chain in chains if isinstance(chains, list) else [chains]:
        for step in chain if isinstance(chain, list) else [chain]:
            if step is not None and not isinstance(step, dict):
                yield Step(kind, str(step), f"{file.place} {key}")


def _values(blocks: list[Block]) -> dict[str, Any]:
    return {key: block.value(key) for block in blocks for key in block.keys()}  # noqa: SIM118


def _others(block: Block, known: set[str]) -> list[Step]:
    return [Step("block", key, place) for key, place in block.keys().items() if key not in known]


def _steps(build: Block) -> Iterator[Step]:
    for key in _PROVISIONERS:
        yield from (Step("provisioner", block.labels[0], block.place, block) for block in build.blocks(key, 1))
    for chain in (build, *build.blocks("post-processors")):
        yield from (Step("post-processor", one.labels[0], one.place, one) for one in chain.blocks("post-processor", 1))
    yield from _others(build, {*_PASSIVE_IN_BUILD, *_PROVISIONERS, "post-processor", "post-processors"})
