"""List the files that must not change during a night or a review."""

import os
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from nomad_testkit.amis.packer.outputs import written_by
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.review.outside_git import inputs_outside_git
from nomad_testkit.nightly.review.rule import Rule
from nomad_testkit.nightly.review.tree import LITTER, own_outputs
from nomad_testkit.nightly.revisions.untracked import files_in, is_by_product
from nomad_testkit.results.accepted_file import FOLDER, accepted_file

_DEPLOYED = (".tf", ".tofu", ".tfvars", ".tfvars.json", ".hcl", ".nomad")
"""Such a file counts whoever writes it: a Makefile that does is usually run before a night, and not by it."""


def watched_files(
    top: Path, examples: Sequence[tuple[Project, Plan]], rule: Rule, tracked: Collection[str]
) -> list[str]:
    """Return the absolute paths of the tracked files and the named inputs, without the run's own outputs.

    Raise TestkitError and OSError.
    """
    project, plan = examples[0]
    outputs = [path for path in own_outputs(project, top) if not Path.cwd().is_relative_to(path)]
    outputs += [path for recipe in plan.recipes.values() for path in written_by(recipe)]
    below_outputs = tuple(f"{path}/" for path in outputs)

    names = {*tracked, *_mentioned(top, rule, outputs)}
    files = {os.path.normpath(f"{top}/{name}") for name in names if not rule.ignores(name)}
    files = {file for file in files if not f"{file}/".startswith(below_outputs)}
    # These count even among the artifacts, where a baseline may be.
    for path in (one for example, _ in examples for one in _of_settings(example)):
        if not rule.ignores(os.path.relpath(path, top)):
            files.update(str(place) for file in files_in(path) for place in (file.absolute(), file.resolve()))
    # The entry of a submodule is a directory, which any new file changes.
    return sorted(file for file in files if os.path.islink(file) or not os.path.isdir(file))  # noqa: PTH112, PTH114


def _of_settings(project: Project) -> list[Path]:
    accepted = accepted_file(Path.cwd())
    code = [*project.conftests, *project.plugins]
    return [*project.ini_files, *code, *project.places.inputs, accepted, accepted.with_name(FOLDER)]


def _mentioned(top: Path, rule: Rule, outputs: Collection[Path]) -> Iterator[str]:
    """Yield the files that the project names, whether or not git has them, relative to the top."""
    reaches = rule.reaches.values()
    written = {name for reach in reaches for name in reach.written if not name.endswith(_DEPLOYED)}
    outside = [place for file in inputs_outside_git(rule.reaches, {}, outputs) for place in (file, file.resolve())]
    for file in {*outside, *(file for reach in reaches for file in reach.files)}:
        name = os.path.relpath(file, top)
        if file.name in written or LITTER.search(file.name) or is_by_product(top, name):
            continue
        is_in_cache = file.is_relative_to(top) and LITTER.search(name)
        if not is_in_cache or any(reach.names_itself(name) for reach in reaches):
            yield name
