"""An AMI for each role: what the templates call their AMIs, and whether a configuration has a place for each."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from nomad_testkit.amis.packer.outline import Build, Outline
from nomad_testkit.amis.packer.program import FIRST_WITH_PLUGINS, Template
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.errors import SettingsError, TestkitError
from nomad_testkit.examples.example import Example
from nomad_testkit.hcl.syntax import template_parts
from nomad_testkit.provision.terraform.ami_sets.matching import NONE, Matching, match
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables import values as terraform
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles

_COMPUTED = "0"
"""Stands for a part of a name that only Packer can compute; it is usually a timestamp."""
_MOST_NESTED = 10


def check_ami_set(example: Example, settings: Settings, recipes: Mapping[str, Recipe]) -> None:
    """Raise SettingsError, with the lines to paste, unless it is clear where the AMI of each recipe goes.

    The one unnamed recipe of `Recipe.every` always fits. Nothing is built, and no program is run.
    """
    if "" not in recipes:
        match_ami_set(example, settings, recipes).require_clear(example.folder)


def match_ami_set(example: Example, settings: Settings, recipes: Mapping[str, Recipe]) -> Matching:
    """Match named recipes to an example that has the settings' values. Raise SettingsError."""
    if not isinstance(example, TerraformExample):
        raise SettingsError(f"found {example.file}; an AMI for each role needs a Terraform configuration")
    if NONE in recipes:
        raise SettingsError(f"found a build with the name {NONE}, which means no AMI in nomad_ami_for; rename it")
    settings = replace(settings, ami_labels=labels_of(recipes))
    root = Module.read(example.folder, workspace=settings.workspace)
    return match(terraform.Values(example, root, settings, settings.target == "embedded"), recipes)


def ami_variables(example: Example, settings: Settings, recipes: Mapping[str, Recipe]) -> dict[str, str]:
    """Return each variable that is one AMI of a set, with that AMI's name; not one whose hosts get different AMIs."""
    matching = match_ami_set(example, settings, recipes)
    variables = {}
    for place in matching.places:
        if len(place.keys) == 1 and (name := matching.names.get(place.address)):
            users = [one for one in matching.places if one.source == place.address]
            if all(matching.names.get(one.address) == name for one in users):
                variables[str(place.keys[0])] = name
    return variables


def with_ami_labels(settings: Settings, ini: IniFiles) -> Settings:
    """Return the settings with the names and tags that a repository's templates give their AMIs."""
    if not (settings.amis or settings.from_amis):
        return settings
    return replace(settings, ami_labels=labels_of(Recipe.every(ini)))


def labels_of(recipes: Mapping[str, Recipe]) -> dict[str, dict[str, str]]:
    """Return `labels` for each recipe whose build can be read; the build itself reports any other."""
    found = {}
    for name, recipe in recipes.items():
        if not name or recipe.template is None:
            continue
        with suppress(TestkitError, OSError):
            outline = Outline.read(Template(recipe.template).argument(FIRST_WITH_PLUGINS))
            values = outline.values(Template(recipe.template, recipe.variables, var_files=recipe.var_files))
            if len(builds := outline.amazon_builds(recipe.only or "*")) == 1:
                found[name] = labels(builds[0], replace(values, cwd=recipe.cwd or Path.cwd()))
    return found


def labels(build: Build, values: Values) -> dict[str, str]:
    """Return the name and tags that a build gives its AMI, by EC2's filters for them: ``name`` and ``tag:KEY``."""
    source = (build.names or [""])[0].rpartition(".")[2]
    values = values.binding(source={"name": source, "type": build.type})
    written = {"name": build.value("ami_name")}
    tags = values.of(values.referred(build.value("tags")))
    if isinstance(tags, dict):
        written |= {f"tag:{key}": value for key, value in tags.items()}
    return {key: _sample(values, value, source) for key, value in written.items() if value is not None}


def _sample(values: Values, written: Any, source: str, depth: int = 0) -> str:
    """Return a text that a template may yield."""
    if (text := values.text(written)) is not None:
        return text
    written = values.referred(written)
    if not isinstance(written, str) or depth > _MOST_NESTED:
        return _COMPUTED
    written = re.sub(r"\{\{ *build_name *\}\}", source, written)
    parts = [part for part in re.split(r"(\{\{.*?\}\})", written) if part]
    if values.is_hcl and len(halves := [part for part, _ in template_parts(written) if part]) > 1:
        parts = halves
    if len(parts) == 1:
        user = re.fullmatch(r'\{\{ *user +[`"]([\w-]+)[`"].*', written)
        if user and user[1] in values.variables:
            return _sample(values, values.variables[user[1]], source, depth + 1)
        return values.text(written) or _COMPUTED
    return "".join(_sample(values, part, source, depth + 1) for part in parts)
