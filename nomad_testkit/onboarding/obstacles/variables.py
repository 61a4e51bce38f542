"""The remedies for variables without a value, in Terraform and in Packer."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, count
from pathlib import Path

from nomad_testkit.onboarding.obstacles.review import TO_FILL_IN, Remedy, Review, counted, skeleton_line
from nomad_testkit.onboarding.repository.environments import Environment
from nomad_testkit.onboarding.repository.var_files import (
    environment_of_file,
    files_near,
    is_example,
    values_in,
)
from nomad_testkit.provision.terraform.config.configuration import Declared
from nomad_testkit.redaction import is_secret_name


@dataclass(frozen=True, slots=True)
class VarFiles:
    """How one tool takes values."""

    kind: str
    key: str
    """The setting for its files."""
    pattern: re.Pattern[str]
    new_file: str
    prefix: str
    """Of its environment variables; empty if it has none."""


def add_missing(
    review: Review, subject: Path, missing: Sequence[Declared], how: VarFiles, known: Mapping[str, object]
) -> None:
    """List the variables of a configuration or template that have no value, with a file to fill in.

    `known` has the values that need no placeholder.
    """
    if not missing:
        return
    folder, names = subject if subject.is_dir() else subject.parent, [one.name for one in missing]
    secret = [one.name for one in missing if how.prefix and _is_secret(one)]
    near = files_near(folder, review.root, how.pattern) if folder.is_relative_to(review.root) else []
    near = [file for file in near if environment_of_file(file, folder) != Environment.PRODUCTION]
    examples = {file: _plain_values(file, missing) for file in near if is_example(file)}
    for values in examples.values():
        known = {**values, **known}
    sources = ", ".join(review.path(file) for file, values in examples.items() if values)
    remedies = []
    if plain := [one for one in missing if one.name not in secret]:
        lines = [skeleton_line(one.name, one.type, one.purpose, known.get(one.name)) for one in plain]
        file = folder / how.new_file
        if file.suffix == ".json":
            lines = json.dumps({one.name: known.get(one.name, TO_FILL_IN) for one in plain}, indent=2).splitlines()
            # Nothing can be appended to a JSON document.
            others = (folder / how.new_file.replace(".", f"-{number}.", 1) for number in count(2))
            file = next(one for one in chain([file], others) if not review.will_exist(one))
        action = f"{'add to' if review.will_exist(file) else 'create'} {review.path(file)}"
        remedies.append(Remedy(f"{action}, and check the values from {sources}" if sources else action, lines))
        if file.resolve() not in map(Path.resolve, [*review.ini.paths(how.key), *review.new_files]):
            remedies.append(review.setting(how.key, review.path(file), action="and {}"))
        review.new_files.add(file)
    if secret:
        exports = [f"export {how.prefix}{name}={TO_FILL_IN}" for name in secret]
        remedies.append(Remedy("set the secret ones in the environment, here and in CI, to values for tests", exports))
    for file in near:
        if file not in examples and values_in(file, names).keys() >= set(names):
            remedies.append(review.setting(how.key, review.path(file), action="or use the file that has them all; {}"))
            break
    what = f"{review.name(subject)} has no value for {counted(len(names), 'variable')}: {', '.join(names)}"
    review.add(how.kind, what, *remedies)


def _plain_values(example: Path, variables: Sequence[Declared]) -> dict[str, object]:
    """Return what an example file suggests for the variables that are no secrets."""
    names = {one.name for one in variables if not (one.sensitive or is_secret_name(one.name))}
    return {name: value for name, value in values_in(example, names).items() if name in names}


def note_placeholders(review: Review, subject: Path, values: Mapping[str, object]) -> None:
    """Point out values that were pasted, but not filled in. Some variables do take any text."""
    if left := [name for name, value in values.items() if TO_FILL_IN in str(value)]:
        review.note(f"these variables of {review.name(subject)} are still {TO_FILL_IN}: {', '.join(left)}")


def _is_secret(variable: Declared) -> bool:
    """Return whether a variable belongs in the environment; a shell cannot export a name with a dash."""
    can_be_exported = variable.type in ("", "string") and re.fullmatch(r"\w+", variable.name, re.ASCII) is not None
    return can_be_exported and (variable.sensitive or is_secret_name(variable.name))
