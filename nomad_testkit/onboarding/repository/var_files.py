"""Find the files of variables that Terraform or Packer does not read by itself."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.hcl.var_files import in_file
from nomad_testkit.onboarding.repository.environments import Environment, environment_of
from nomad_testkit.onboarding.repository.files import folders
from nomad_testkit.provision.terraform.config.module_tree import source_files

TERRAFORM = re.compile(r".*\.tfvars(\.json)?")
PACKER = re.compile(r".*\.pkrvars\.(hcl|json)")
_BESIDE = ("env", "envs", "environments", "vars", "tfvars", "config")
"""The directories next to a configuration in which teams keep its variables."""


def find_var_files(
    folder: Path, root: Path, pattern: re.Pattern[str], hosts: Callable[[Path], float] = lambda file: 0
) -> list[Path]:
    """List the files for a configuration or template: small environments first, then those with fewer `hosts`."""
    found: list[Path] = []
    for top in (folder, *(folder.parent / name for name in _BESIDE if folder != root and name != folder.name)):
        for place in folders(top):
            with suppress(OSError):
                if place == folder or not source_files(place):  # else they belong to that configuration
                    files = [path for path in sorted(place.iterdir()) if pattern.fullmatch(path.name)]
                    found += [path for path in files if path.is_file() and not (place == folder and _is_read(path))]
    usable = [path for path in found if str(path.relative_to(root)).isprintable()]
    return sorted(usable, key=lambda path: (environment_of_file(path, folder), hosts(path)))


def environment_of_file(file: Path, folder: Path) -> Environment:
    """Judge a file of variables by its name and by the directories between it and its configuration."""
    return environment_of(file.relative_to(folder if file.is_relative_to(folder) else folder.parent).parts)


def assigned_in(file: Path, declared: Collection[str]) -> set[str]:
    """Return the declared variables that a file sets; none if it cannot be read."""
    try:
        return {one.name for one in in_file(file, declared)} & set(declared)
    except TestkitError:
        return set()


def _is_read(path: Path) -> bool:
    return ".auto." in path.name or path.name.startswith("terraform.")
