"""The AWS region that a Terraform configuration asks for, by its provider or its availability zones."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.module_tree import DEFAULT_WORKSPACE, Module
from nomad_testkit.provision.terraform.config.origins import UNKNOWN, Origin, parts
from nomad_testkit.provision.terraform.variables.inputs import ZONE, Use, has_upstream_outputs, region_uses, uses
from nomad_testkit.targets.network import REGION
lazy from nomad_testkit.provision.terraform.example import TerraformExample

_ZONE = re.compile(rf"({REGION.pattern})[a-z]")


@dataclass(frozen=True, slots=True)
class Wish:
    """The regions that one argument can name."""

    regions: tuple[str, ...]
    found: str
    """The argument and its value, for a message."""
    is_zone: bool


def preferred(example: TerraformExample, workspace: str | None = None) -> Wish | None:
    """Return what decides the region of an example if the user does not."""
    values = dict(example.variables)
    if has_upstream_outputs(example.configuration):  # a run replaces the defaults of these two
        for name in {"region", "aws_region"} - {*example.assigned, *example.given}:
            values.pop(name, None)
    root = Module.read(example.folder, workspace=workspace)
    return next(iter(wishes(root, values)), None)


def wishes(root: Module, values: Mapping[str, Any]) -> list[Wish]:
    """List the regions of providers, then those of zones, as far as these values of variables determine them."""
    aliased = any("alias" in block.body for module in root.walk() for block in module.of_kind("provider"))
    found = [_wish(_in_workspace(use, root, values), values, REGION) for use in region_uses(root)]
    found += [] if aliased else [_wish(_in_workspace(use, root, values), values, _ZONE) for use in uses(root, ZONE)]
    return [wish for wish in found if wish is not None]


def unmet(root: Module, values: Mapping[str, Any], region: str) -> Wish | None:
    """Return a wish for another region, if no provider, or else no zone, asks for this one."""
    found = wishes(root, values)
    for group in ([wish for wish in found if wish.is_zone == is_zone] for is_zone in (False, True)):
        if group and not any(region in wish.regions for wish in group):
            return group[0]
    return None


def _in_workspace(use: Use, root: Module, values: Mapping[str, Any]) -> Use:
    """Narrow an argument to its value in a chosen workspace; its origins are those of all workspaces."""
    if root.workspace == DEFAULT_WORKSPACE:
        return use
    for scope in (one for one in Scope(root, Inputs(values, {})).scopes() if one.module is use.module):
        with suppress(UnknownError):
            if isinstance(text := scope.value(use.block.body.get(use.argument)), str):
                return replace(use, origins=(Origin(literal=text),))
    return use


def _wish(use: Use, values: Mapping[str, Any], pattern: re.Pattern[str]) -> Wish | None:
    variables = [origin for origin in use.origins if origin.variable]
    if UNKNOWN in use.origins or any(origin.variable not in values for origin in variables):
        return None
    texts = [part for origin in variables for part in parts(values[origin.variable], origin.path)]
    texts = [text for text in (*texts, *(origin.literal for origin in use.origins)) if pattern.fullmatch(str(text))]
    if not texts:
        return None
    by = "".join(f" (variable {origin.variable})" for origin in variables[:1])
    regions = (text if pattern is REGION else text[:-1] for text in texts)
    return Wish(tuple(dict.fromkeys(regions)), f"{use.argument} = {texts[0]!r}{by} in {use.address}", pattern is _ZONE)
