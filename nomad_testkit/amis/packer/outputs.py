"""The files that a Packer build writes on this machine."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from nomad_testkit.amis.packer.outline import Outline, Step
from nomad_testkit.amis.packer.program import FIRST_WITH_PLUGINS, Template
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.amis.recipe import Recipe

_MANIFEST = "packer-manifest.json"


def written_by(recipe: Recipe) -> Iterator[Path]:
    """Yield the outputs of a template's post-processors and its downloads, as far as its files and variables tell.

    Raise TestkitError and OSError.
    """
    if recipe.template is None:
        return
    template = Template(recipe.template.absolute(), recipe.variables, recipe.only or "", recipe.var_files)
    outline, cwd = Outline.read(template.argument(FIRST_WITH_PLUGINS)), (recipe.cwd or Path.cwd()).resolve()
    values = replace(outline.values(template), cwd=cwd)
    for step in (step for build in outline.builds for step in build.steps):
        if name := _output_of(step, values):
            path = (cwd / name).resolve()
            if not cwd.is_relative_to(path):  # a download into "." must not excuse the whole project
                yield path


def _output_of(step: Step, values: Values) -> str | None:
    if step.block is None:  # a post-processor that is just its type
        return _MANIFEST if step.type == "manifest" else None
    if step.kind == "post-processor":
        default = _MANIFEST if step.type == "manifest" else ""
        return values.text(step.block.value("output") or default)
    if step.type == "file" and values.text(step.block.value("direction")) == "download":
        return values.text(step.block.value("destination"))
    return None
