"""What the user chose for an apply, kept so that a later one, in any process, changes only what it is told to."""

import json
import os
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from nomad_testkit.errors import UsageError
from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.var_files import in_file
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables.tfvars import VARIABLE, in_environment
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.settings import NO_DOWNLOADS, Settings
from nomad_testkit.settings.root_lines import RootLine
from nomad_testkit.targets.base import Target, find_image, is_real_account


def choices_of(example: TerraformExample, settings: Settings) -> dict[str, Any]:
    """Return the choices in JSON types; they may contain secrets."""
    return {
        "given": dict(example.given),
        "sizes": example.current_sizes,
        "environment": [name for name in in_environment(os.environ) if name in example.configuration.variables],
        "ami": settings.ami,
        "amis": dict(settings.amis),
        "ami_for": dict(settings.ami_for),
        "ami_labels": dict(settings.ami_labels),
        "source_images": list(settings.source_images),
        "source_mirror": settings.source_mirror,
        "source_required": settings.source_required,
        "source_stand_in": settings.source_stand_in,
        "workspace": settings.workspace,
        "provider_version": dict(settings.provider_version),
        "allow_outside": list(settings.allow_outside or ()),
        "apply_first": list(settings.apply_first),
        "setup": settings.setup and str(settings.setup.absolute()),
        "remote_states": {line.name: str(line.directory) for line in settings.remote_states},
        "var": dict(settings.var),
        "region_is_set": settings.source("region") != "default",
        "ssh_user": settings.var.get("ssh_user"),
        "aws_jump_host": settings.aws_jump_host,
        "aws_allow_anywhere": settings.aws_allow_anywhere,
    }


def next_settings(
    earlier: Workspace,
    target: Target,
    *,
    ami: str | None,
    allow_outside: Collection[str],
    provider_version: Mapping[str, str],
    amis: Mapping[str, str] | None = None,
) -> Settings:
    """Return the settings of the earlier apply with these changes. Raise UsageError for an unknown AMI."""
    if ami is not None and not (str(ami).startswith("ami-") and find_image(target.client("ec2"), ami)):
        raise UsageError(f"ami: found {ami!r}, expected an AMI of the target; `nomad-testkit ami list` shows them")
    chosen = earlier.choices
    names = allow_outside.split(",") if isinstance(allow_outside, str) else allow_outside
    return Settings(
        target=target.name,
        region=target.region,
        ami=None if amis else ami or chosen["ami"],
        amis={} if ami else {**chosen.get("amis", {}), **(amis or {})},
        ami_for=chosen.get("ami_for", {}),
        ami_labels=chosen.get("ami_labels", {}),
        source_images=tuple(chosen.get("source_images", ())),
        source_mirror=chosen.get("source_mirror", NO_DOWNLOADS),
        source_required=chosen.get("source_required", False),
        source_stand_in=chosen.get("source_stand_in", False),
        workspace=chosen.get("workspace"),
        provider_version={**chosen["provider_version"], **provider_version},
        allow_outside=(*chosen["allow_outside"], *names),
        apply_first=tuple(chosen.get("apply_first", ())),
        setup=Path(setup) if (setup := chosen.get("setup")) and Path(setup).is_dir() else None,
        remote_states=tuple(RootLine(name, Path(path)) for name, path in chosen.get("remote_states", {}).items()),
        var={"ssh_user": chosen["ssh_user"]} if chosen["ssh_user"] else {},
        aws_jump_host=chosen["aws_jump_host"],
        aws_allow_anywhere=chosen.get("aws_allow_anywhere", False),
        sources={"region": "the first apply"} if chosen["region_is_set"] else {},
    )


def next_example(
    earlier: Workspace,
    folder: Path,
    variables: Mapping[str, Any],
    var_files: Sequence[Path],
    scratch: Path,
    *,
    only_these_files: bool = False,
) -> TerraformExample:
    """Read a configuration, with the values of the earlier apply and then these. Raise UsageError."""
    if not (folder.is_dir() and source_files(folder)):
        raise UsageError(f"{folder}: found no *.tf there; expected the folder of a Terraform configuration")
    kept = list(var_files) if only_these_files else [*earlier.users_var_files(), *var_files]
    configuration = Configuration.read(folder).with_var_files(kept)
    # This process may lack the TF_VAR_… of the one that deployed.
    lost = set(earlier.choices["environment"]) - configuration.mentioned() - set(in_environment(os.environ))
    texts = {f"{VARIABLE}{name}": earlier.variables[name] for name in lost}
    if values := {name: value for name, value in configuration.assigned(texts).items() if name in lost}:
        kept.insert(0, scratch / "environment.tfvars.json")
        write_private(kept[0], json.dumps(values))
    example = TerraformExample.of(folder, kept)
    renewed = {one.name for file in var_files for one in in_file(file, configuration.variables)}
    if only_these_files:  # as in a first apply, a given value beats them
        renewed.clear()
    given = earlier.choices["given"]
    still = {name: given[name] for name in given if name in example.declarations and name not in renewed}
    # Either version may have a variable for a size where the other has a literal.
    sizes = earlier.choices.get("sizes", {})
    sized = {name: size for role, size in sizes.items() if (name := example.size_variable_of(role))}
    sized = {name: size for name, size in sized.items() if name not in renewed}
    return replace(example, wanted_sizes=sizes).replace(**{**sized, **still, **variables})


def with_new_image(
    example: TerraformExample, settings: Settings, target: Target, *, besides: Collection[str]
) -> TerraformExample:
    """Put the AMI of the settings also into the variables that were given by name, which a run would leave alone."""
    values = Values(replace(example, given={}), Module.read(example.folder), settings, not is_real_account(target))
    images = values.images(target)
    named = {*example.given, "ami_id"} - {*besides}  # as with the setting `ami`, upstream's variable counts as given
    return example.replace(**{name: image for name, image in images.items() if name in named})
