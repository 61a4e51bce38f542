"""Find the files of variables that Terraform or Packer does not read by itself, by their keys."""

import os
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import answer, repository_of
from nomad_testkit.hcl.var_files import assignments, in_file, is_json, may_assign
from nomad_testkit.onboarding.repository.environments import Environment, environment_of
from nomad_testkit.onboarding.repository.files import LARGEST, folders
from nomad_testkit.provision.terraform.ami_sets.words import words_of
from nomad_testkit.provision.terraform.config.module_tree import source_files

TERRAFORM = re.compile(r".*\.tfvars(\.json)?")
PACKER = re.compile(r".*\.pkrvars?\.(hcl|json)")
"""The usual names, for which one key is enough."""

_BESIDE = ("env", "envs", "environments", "vars", "tfvars", "config")
"""The directories next to a configuration in which teams keep its variables."""
_NO_VALUES = re.compile(r".*\.(tf|tofu)(\.json)?|.*\.(md|sh|py|ya?ml|tfstate|backup|bak|orig)|.*backend.*|\..*")
_EXAMPLE = {"example", "examples", "sample", "template", "tmpl", "tpl", "dist", "skel"}
COMMON = {"common", "shared", "global", "globals", "default", "defaults", "base"}


def find_var_files(
    folder: Path,
    root: Path,
    pattern: re.Pattern[str],
    declared: Collection[str],
    hosts: Callable[[Path], float] = lambda file: 0,
) -> list[Path]:
    """List the files for a configuration or template: small environments first, then those with fewer `hosts`."""
    files = [one for one in files_near(folder, root, pattern) if not (is_example(one) or _is_read(one, folder))]
    found = [one for one in files if _fits(one, folder, pattern, declared)]
    return sorted(found, key=lambda path: (environment_of_file(path, folder), hosts(path)))


def files_near(folder: Path, root: Path, pattern: re.Pattern[str]) -> list[Path]:
    """List the files in, below, beside and above a directory that may have values for the tool of a pattern."""
    tops = [folder, *(folder.parent / name for name in _BESIDE if folder != root and name != folder.name)]
    above = [place for place in folder.parents if place.is_relative_to(root)]
    of_the_other_tool = "pkrvar" if pattern is TERRAFORM else "tfvars"
    found: list[Path] = []
    for place in (*(place for top in tops for place in folders(top)), *above):
        with suppress(OSError):
            if place == folder or not source_files(place):  # else they belong to that configuration
                found += [path for path in sorted(place.iterdir()) if path.is_file() and path.stat().st_size <= LARGEST]
    found = [path for path in found if not (_NO_VALUES.fullmatch(path.name) or of_the_other_tool in path.name)]
    return [path for path in found if str(path.relative_to(root)).isprintable()]


def choose_var_files(files: Sequence[Path], folder: Path, declared: Collection[str]) -> list[Path]:
    """Choose those that have no alternative, and then one of a small environment. Any other may be production's."""
    keys = {file: assigned_in(file, declared) for file in files if not is_ignored(file)}
    usable = [file for file in keys if keys[file]]
    unnamed = [file for file in usable if environment_of_file(file, folder) == Environment.UNKNOWN]
    common = [file for file in unnamed if words_of(file.name) & COMMON]
    others = [file for file in usable if file not in common]
    alone = [one for one in unnamed if not any(keys[one] & keys[other] for other in others if other != one)]
    small = [file for file in usable if environment_of_file(file, folder) == Environment.SMALL]
    return list(dict.fromkeys([*common, *alone, *small[:1]]))


def alternatives_to(file: Path, files: Sequence[Path], declared: Collection[str]) -> list[Path]:
    """List the other files that set some of the same variables, except common ones."""
    specific = [one for one in files if not words_of(one.name) & COMMON]
    own = assigned_in(file, declared) if file in specific else set()
    return [one for one in specific if one != file and own & assigned_in(one, declared)]


def is_example(file: Path) -> bool:
    """Return whether a file is meant to be copied and filled in."""
    return bool(words_of(file.name) & _EXAMPLE)


def environment_of_file(file: Path, folder: Path) -> Environment:
    """Judge a file of variables by its name and by the directories between it and its configuration."""
    return environment_of(Path(os.path.relpath(file, folder)).parts)


def assigned_in(file: Path, declared: Collection[str]) -> set[str]:
    """Return the declared variables that a file sets; none if it cannot be read."""
    try:
        return {one.name for one in in_file(file, declared)} & set(declared)
    except TestkitError:
        return set()


def values_in(file: Path, declared: Collection[str]) -> dict[str, Any]:
    """Return all values of a file if it has only literal assignments, and one of them to a declared variable."""
    with suppress(OSError, ValueError, RecursionError):
        text = file.read_text("utf-8-sig", errors="replace")
        if may_assign(text, declared):
            found = assignments(text, is_json=is_json(file, text))
            if not any(re.search(r"(?<!\$)\$\{|\{\{", one.source) for one in found):
                return {one.name: one.value for one in found}
    return {}


def _fits(file: Path, folder: Path, pattern: re.Pattern[str], declared: Collection[str]) -> bool:
    if pattern.fullmatch(file.name):
        return file.parent not in folder.parents or bool(assigned_in(file, declared))
    keys = values_in(file, declared).keys()
    own = keys & {*declared}
    if words_of(file.name) & {"vars", "variables", "values"}:  # Terraform and Packer may share it
        return bool(own)
    return len(own) > len(keys - own)


def _is_read(file: Path, folder: Path) -> bool:
    is_usual = TERRAFORM.fullmatch(file.name) or PACKER.fullmatch(file.name)
    return bool(is_usual) and file.parent == folder and (".auto." in file.name or file.name.startswith("terraform.tfv"))


def is_ignored(file: Path) -> bool:
    """Return whether git ignores a file, which CI then does not have."""
    return bool(repository_of(file.parent) and answer(file.parent, "check-ignore", "--", file.name))
