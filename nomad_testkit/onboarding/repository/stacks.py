"""Find the root modules of a repository whose states a configuration reads."""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.onboarding.repository.files import folders
from nomad_testkit.provision.terraform.account.remote_states import TYPE
from nomad_testkit.provision.terraform.ami_sets.words import words_of
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Instance, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.workspace import STATE

_LOCATORS = ("key", "path", "prefix", "address", "name", "schema_name", "secret_suffix")
"""The arguments with which backends tell one state from another."""


@dataclass(frozen=True)
class ReadState:
    """One instance of a `terraform_remote_state`."""

    name: str
    """In nomad_remote_states."""
    address: str
    backend: str
    locators: tuple[str, ...] = field(repr=False)
    outputs: tuple[str, ...]
    """Those that its module reads by name."""

    def is_a_file_of(self, reader: Path) -> bool:
        """Return whether it is a local file that a run's copy has too; states with the usual name are not copied."""
        files = [reader / path for path in self.locators if self.backend == "local"]
        return any(os.path.isfile(file) and not file.name.startswith(STATE) for file in files)  # noqa: PTH113 - never raises


@dataclass(frozen=True)
class RepositoryRoots:
    """The root modules of a repository. They are read once, and only if a state is looked for."""

    top: Path

    @cached_property
    def modules(self) -> list[Module]:
        """The configurations that no other calls."""
        return list(root_modules(folders(self.top)).values())


def read_states(root: Module, example: TerraformExample) -> list[ReadState]:
    """List those of an example with its modules."""
    if not any(module.of_kind("data", TYPE) for module in root.walk()):
        return []
    instances = Scope(root, Inputs(example.variables, {})).walk()
    return [_state(one, root) for one in instances if one.block.labels[0] == TYPE]


def find_root(state: ReadState, reader: Path, roots: RepositoryRoots) -> Path | None:
    """Return the root module of a repository that writes a state; None unless one fits better than all others."""
    ranks = {}
    for module in roots.modules:
        folder, outputs = module.folder, {block.labels[0] for block in module.of_kind("output")}
        if folder.resolve() == reader.resolve() or not (outputs or module.unread):
            continue
        writes_it = bool({*state.locators} & {*_own_locators(module)})
        if state.backend == "local":
            writes_it = any(Path(os.path.normpath(reader / path)).parent == folder for path in state.locators)
        has_outputs = bool(state.outputs) and outputs.issuperset(state.outputs)
        is_named = words_of(folder.name) <= words_of(" ".join([state.name, *state.locators]))
        if writes_it or has_outputs or (is_named and not state.outputs):
            nearness = len(Path(os.path.commonpath([folder, reader])).parts)
            ranks[folder] = writes_it, has_outputs, is_named, nearness, len({*folder.parts} & {*reader.parts})
    best = [folder for folder, rank in ranks.items() if rank == max(ranks.values())]
    return best[0] if len(best) == 1 else None


def root_modules(places: Iterable[Path]) -> dict[Path, Module]:
    """Read the configurations among some directories, except those that another of them calls."""
    modules = {}
    for folder in places:
        with suppress(OSError):
            if source_files(folder):
                modules[folder] = Module.read(folder)
    called = {child.folder for module in modules.values() for child in module.walk() if child.parent}
    return {folder: module for folder, module in modules.items() if folder.resolve() not in called}


def _state(instance: Instance, root: Module) -> ReadState:
    module, label, body = instance.scope.module, instance.block.labels[1], instance.block.body
    scope = instance.scope.binding(
        path={"module": os.path.relpath(module.folder, root.folder), "root": ".", "cwd": "."}
    )
    index = instance.index if "for_each" in body else ""
    text = str([block.body for block in module.blocks])
    any_index = r"(?:\[[^]]*\])?"
    outputs = re.findall(rf"{TYPE}\.{label}{re.escape(index) or any_index}\.outputs(?:\.|\[\W*)([\w-]+)", text)
    return ReadState(
        label + index.replace('"', ""),
        module.prefix + instance.block.address,
        unquoted(str(body.get("backend"))),
        tuple(_locators(body.get("config"), scope)),
        tuple(dict.fromkeys(outputs)),
    )


def _own_locators(module: Module) -> Iterator[str]:
    for block in module.of_kind("terraform"):
        for backend in (*block.nested("backend", 1), *block.nested("cloud")):
            yield from _locators(backend.body, Scope(module, Inputs({}, {})))


def _locators(config: Any, scope: Scope) -> Iterator[str]:
    """Yield them as far as they can be computed, and else as they are written."""
    if isinstance(config, list):
        yield from (text for item in config for text in _locators(item, scope))
    for key, value in config.items() if isinstance(config, dict) else ():
        if unquoted(key) not in _LOCATORS:
            yield from _locators(value, scope)
            continue
        try:
            yield str(scope.value(value))
        except UnknownError:
            yield str(value)
