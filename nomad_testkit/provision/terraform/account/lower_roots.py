"""The root modules whose states an example reads, in the order in which they are applied."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.errors import ExampleError, SettingsError, errors_as
from nomad_testkit.provision.terraform.account.remote_states import label_of, remote_states
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.settings import settings_of_line
from nomad_testkit.provision.terraform.variables.inputs import IMAGE, uses
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import RootLine


@dataclass(frozen=True)
class LowerRoot:
    """One of them, with its own settings."""

    names: Sequence[str]
    """Those of the states that it answers."""
    values: Values


def lower_roots(example: TerraformExample, settings: Settings) -> list[LowerRoot]:
    """List those that an example reads, each after those that it reads itself. Raise SettingsError."""
    found: list[LowerRoot] = []
    source = settings.source("remote_states")

    def add(line: RootLine, readers: Sequence[Path]) -> None:
        if line.directory.resolve() in readers:
            raise SettingsError(f"{source}: found {line}, which reads that state itself; expected a root module below")
        if any(line.name in one.names for one in found):
            return
        values = _read(line, settings)
        for below in _read_by(values.root, settings):
            add(below, [*readers, line.directory.resolve()])
        alike = [one.name for one in settings.remote_states if replace(one, name=line.name) == line]
        found.append(LowerRoot(alike, values))

    if settings.remote_states:
        root = Module.read(example.folder)
        # A module that only `init` downloads may read any of them.
        for line in _read_by(root, settings) if root.is_complete else settings.remote_states:
            add(line, [example.folder.resolve()])
    return found


def _read_by(root: Module, settings: Settings) -> list[RootLine]:
    labels = remote_states(root).values()
    return [line for line in settings.remote_states if label_of(line.name) in labels]


def _read(line: RootLine, settings: Settings) -> Values:
    source = settings.source("remote_states")
    with errors_as(SettingsError, source, ExampleError, OSError):
        if not source_files(line.directory):
            raise SettingsError(f"{source}: found no *.tf in {line.directory}; expected the root module of that state")
        own = settings_of_line(settings, line)
        root = Module.read(line.directory, workspace=own.workspace)
        ami = own.ami if uses(root, IMAGE) else None
        own = replace(own, ami=ami, amis={}, setup=None, apply_first=(), servers=None, clients=None)
        return Values(TerraformExample.of(line.directory).with_settings(own), root, own, embedded=True)
