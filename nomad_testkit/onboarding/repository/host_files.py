"""The files that may configure a host: those of the configuration, and those that the templates put into the AMI."""

import os
from contextlib import suppress
from pathlib import Path

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.errors import TestkitError
from nomad_testkit.onboarding.repository.commands import files_in, script_text
from nomad_testkit.onboarding.repository.reading import ReadTemplate
from nomad_testkit.provision.terraform.config import configuration
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.config.server_counts import scripts_of
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles


def files_of_configuration(settings: Settings) -> dict[Path, str]:
    """Return the texts of a Terraform configuration and of the scripts that it names; empty for any other example."""
    folder = Path(settings.example or "")
    with suppress(TestkitError):  # other checks report it
        if settings.example and folder.is_dir() and source_files(folder):
            return scripts_of(Module.read(folder), configuration.root(folder))
    return {}


def files_of_templates(root: Path, ini: IniFiles) -> dict[Path, str]:
    """Return the texts of the templates, and of what their chosen builds run and upload."""
    files: list[Path] = []
    with suppress(TestkitError):  # other checks report it
        for recipe in Recipe.every(ini).values():
            if recipe.template:
                read = ReadTemplate.of(Path(os.path.normpath(recipe.template)), recipe.var_files, recipe.cwd or root)
                files += _used_by(read, recipe.only)
    return {file: script_text(file) or "" for file in files if file.suffix != ".md"}


def _used_by(read: ReadTemplate, only: str | None) -> list[Path]:
    files = list(read.outline.files)
    for _, block in (step for build in read.chosen(only) for step in read.steps(build)):
        for key in ("source", "sources", "script", "scripts"):
            files += [file for text in read.texts(block.value(key)) if text for file in files_in(read.cwd / text)]
    return files
