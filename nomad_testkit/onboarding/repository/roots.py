"""A root module of a repository, with the var files and lower roots that a night would give it."""

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.nightly.preflight import chooses_its_images
from nomad_testkit.onboarding.repository.clusters import count_hosts, is_a_cluster
from nomad_testkit.onboarding.repository.files import ini_path
from nomad_testkit.onboarding.repository.stacks import RepositoryRoots, find_root, read_states
from nomad_testkit.onboarding.repository.var_files import (
    TERRAFORM,
    alternatives_to,
    assigned_in,
    choose_var_files,
    find_var_files,
)
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import line_of


@dataclass(frozen=True)
class FoundRoot:
    """One root module. What cannot be read is left out; it is listed as an obstacle."""

    folder: Path
    repository: RepositoryRoots

    @property
    def top(self) -> Path:
        """The repository's directory."""
        return self.repository.top

    @cached_property
    def declared(self) -> Collection[str]:
        """The names of its variables."""
        with suppress(TestkitError, OSError):
            return Configuration.read(self.folder).variables
        return ()

    @cached_property
    def var_files(self) -> list[Path]:
        """All files with values for it."""
        return find_var_files(self.folder, self.top, TERRAFORM, self.declared, partial(count_hosts, self.folder))

    @cached_property
    def chosen(self) -> list[Path]:
        """Those that a night gets."""
        return choose_var_files(self.var_files, self.folder, self.declared)

    @property
    def needs_an_ami(self) -> bool:
        """Whether a night has to build one for it."""
        with suppress(TestkitError, OSError):
            return not chooses_its_images(TerraformExample.of(self.folder, self.chosen), Settings())
        return False

    @cached_property
    def lower(self) -> dict[str, FoundRoot]:
        """The roots of the states that it reads, also through others, by the states' names."""
        found: dict[str, FoundRoot] = {}
        readers = [self]
        while readers:
            reader = readers.pop()
            with suppress(TestkitError, OSError):
                for state in read_states(Module.read(reader.folder), TerraformExample.of(reader.folder, reader.chosen)):
                    folder = None if state.name in found else find_root(state, reader.folder, self.repository)
                    if folder and folder != self.folder:
                        found[state.name] = FoundRoot(folder, self.repository)
                        readers.append(found[state.name])
        return found

    def lower_lines(self) -> list[str]:
        """Return its lines of nomad_remote_states."""
        return [root.line(name, root.chosen) for name, root in self.lower.items()]

    def line(self, name: str, var_files: Sequence[Path], *settings: str) -> str:
        """Return the line that names it."""
        files = [f"var_file={ini_path(file, self.top)}" for file in var_files]
        return line_of(name, ini_path(self.folder, self.top), *files, *settings)


def more_examples(first: FoundRoot, clusters: Sequence[Path]) -> list[str]:
    """Return lines for nomad_more_examples: the other clusters, and the other environments of the first."""
    lines: dict[str, str] = {}

    def add(root: FoundRoot, path: Path, var_files: Sequence[Path], *settings: str) -> None:
        parts = [re.sub(r"\W+", "-", part.partition(".")[0]) for part in path.relative_to(first.top).parts] or ["root"]
        names = ("-".join(parts[-length:])[-60:].strip("-") for length in range(1, len(parts) + 1))
        if name := next((one for one in names if one and one not in lines and one != first.folder.name), None):
            lines[name] = root.line(name, var_files, *settings)

    below = {root.folder for root in first.lower.values()}
    for root in (FoundRoot(folder, first.repository) for folder in clusters if folder not in below):
        if str(root.folder).isprintable() and is_a_cluster(root.folder, root.top):
            add(root, root.folder, root.chosen, *(f"remote_states={line}" for line in root.lower_lines()))
    for file in (one for one in first.var_files if one not in first.chosen and assigned_in(one, first.declared)):
        replaced = alternatives_to(file, first.var_files, first.declared)
        add(first, file, [*(one for one in first.chosen if one not in replaced), file])
    return list(lines.values())
