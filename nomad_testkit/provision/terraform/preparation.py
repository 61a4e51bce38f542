"""Make a run's copy of a configuration ready to apply: its modules, its providers and the values of its variables."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from nomad_testkit.errors import SettingsError, near_miss
from nomad_testkit.files.private import write_private
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.config.module_tree import GENERATED, Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import notices, refuse
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.variables import inputs
from nomad_testkit.provision.terraform.variables.choices import choices_of
from nomad_testkit.provision.terraform.variables.values import Values, key_pair_name
from nomad_testkit.provision.terraform.workspace import Workspace


class Prepared(NamedTuple):
    """A workspace that can be applied."""

    workspace: Workspace
    needs_key_pair: bool
    """Whether a variable names the run's key pair, which the caller has to create."""


def prepare(example: TerraformExample, tool: Tool, context: Context, init: Callable[[Workspace], None]) -> Prepared:
    """Copy a configuration, let `init` install what it needs, and give its variables the run's values.

    Raise ExampleError or SettingsError for what the user has to set, and DeployError for an unknown AMI.
    """
    run_id, target, settings = context.run.run_id, context.target, context.settings
    values = Values(example, Module.read(example.folder), settings, embedded=bool(target.own_image))
    refuse(values, target.region)
    if values.embedded and values.chosen_image:
        target.image(example)  # its error says more than the provider's
    suggested = values.suggested(run_id, target)
    declared = example.configuration.variables
    # Terraform would take TF_VAR_… for a string.
    lists = {name: one for name, one in suggested.items() if isinstance(one, list) and not declared[name].type}
    given = {name: one for name, one in lists.items() if name not in example.assigned} | dict(example.given)
    workspace = Workspace.create(
        context.run.folder,
        example.configuration,
        tool,
        suggested=suggested,
        given=given,
        environ=os.environ,
        choices=choices_of(example, settings),
    )
    _choose_versions(workspace.directory, values)
    init(workspace)
    values = replace(values, root=Module.read(workspace.directory, installed=True))
    refuse(values, target.region)
    for notice in notices(values, target.region):
        context.progress(notice)
    key_pairs = values.key_pairs(run_id, target)
    chosen = {
        f"the image under test, {values.chosen_image or target.own_image},": values.images(target),
        f"the target's region, {target.region},": values.regions(target.region),
        "the run's key pair": key_pairs,
        "the target's network": values.network(target),
    }
    for what, variables in chosen.items():
        given |= variables
        if told := [name + (" (instead of your value)" if name in example.assigned else "") for name in variables]:
            context.progress(f"{what} goes into the variable{'s' if len(told) > 1 else ''} {', '.join(told)}")
    workspace.give({name: value for name, value in given.items() if name in declared})
    _override_images(workspace, values, context)
    is_own = "ssh_key_name" in inputs.variables_of(inputs.uses(values.root, inputs.OWN_KEY_PAIR))
    by_name = suggested.get("ssh_key_name") == key_pair_name(run_id) and not example.given.get("ssh_key_name")
    return Prepared(workspace, bool(key_pairs) or (by_name and not is_own))


def _choose_versions(directory: Path, values: Values) -> None:
    """Put the versions of the setting `provider_version` in place of the root module's constraints."""
    settings, root = values.settings, values.root
    known = sorted({name for module in root.walk() for name in module.provider_names()})
    remote = any(block.labels[0] not in module.children for module in root.walk() for block in module.of_kind("module"))
    required = {}
    for name, version in settings.provider_version.items():
        if name not in known and not remote and not any(module.unread for module in root.walk()):
            source = settings.source(f"provider_version {name}")
            raise SettingsError(
                f"{source}: found {name}, which the configuration does not use; {near_miss(name, known)}"
            )
        user = next((module for module in root.walk() if name in module.provider_names()), root)
        required[name] = {"source": user.provider_source(name), "version": version}
    if required:
        _write_override(directory, "versions", {"terraform": {"required_providers": required}})
        (directory / ".terraform.lock.hcl").unlink(missing_ok=True)  # it would insist on other versions


def _override_images(workspace: Workspace, values: Values, context: Context) -> None:
    """Give the chosen image to the resources that have a literal id or a lookup instead of a variable."""
    folders: dict[Path, dict[str, dict[str, Any]]] = {}
    for use in values.without_image_variable():
        # A module with an absolute source is a link to the user's own folder.
        if use.module.folder.resolve().is_relative_to(workspace.folder.resolve()):
            type_, name = use.block.labels
            folders.setdefault(use.module.folder, {}).setdefault(type_, {})[name] = {use.argument: values.chosen_image}
            context.progress(f"the image under test, {values.chosen_image}, goes into {use.address}.{use.argument}")
    for folder, resources in folders.items():
        _write_override(folder, "image", {"resource": resources})
    if values.chosen_image and not (values.image_uses or values.image_variables):
        context.progress(f"warning: found no instance or launch template that could take {values.chosen_image}")


def _write_override(folder: Path, name: str, document: Mapping[str, Any]) -> None:
    write_private(folder / f"{GENERATED}{name}_override.tf.json", json.dumps(document, indent=1))
