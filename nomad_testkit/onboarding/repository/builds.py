"""The builds that a night runs, and the architecture of its hosts."""

import logging
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from nomad_testkit.amis.packer.outline import Build
from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.onboarding.repository.reading import ReadTemplate, architecture_of_type
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles

logger = logging.getLogger(__name__)

_LAUNCHING = ("aws_instance", "aws_spot_instance_request", "aws_launch_template", "aws_launch_configuration")


def chosen_builds(root: Path, ini: IniFiles) -> Iterator[tuple[ReadTemplate, Build]]:
    """Yield the builds of the repository's own templates. Raise TestkitError."""
    for recipe in Recipe.every(ini).values():
        if recipe.template is not None:
            read = ReadTemplate.of(Path(os.path.normpath(recipe.template)), recipe.var_files, recipe.cwd or root)
            yield from ((read, build) for build in read.chosen(recipe.only))


def ami_architecture(root: Path, ini: IniFiles, settings: Settings) -> str:
    """Return that of the builds or else of the instance types, as EC2 names it; empty unless there is exactly one."""
    try:
        found = {read.architecture(build) for read, build in chosen_builds(root, ini)} - {""}
        found = found or set(_of_configuration(settings)) - {""}
    except Exception:  # any file may be in a repository; the review reports the same error
        logger.debug("the architecture is unknown", exc_info=True)
        return ""
    return found.pop() if len(found) == 1 else ""


def _of_configuration(settings: Settings) -> Iterator[str]:
    example = chosen_example(replace(settings, servers=None, clients=None), "") if settings.example else None
    if not isinstance(example, TerraformExample):
        return
    root = Module.read(example.folder, workspace=settings.workspace)
    for one in Scope(root, Inputs(example.variables, {})).walk():
        if one.block.kind == "resource" and one.block.labels[0] in _LAUNCHING:
            with suppress(UnknownError):
                yield architecture_of_type(str(one.scope.value(one.block.body.get("instance_type"))))
