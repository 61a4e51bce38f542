"""What keeps a Terraform configuration from being deployed."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from nomad_testkit.downloads.agents.versions import named_versions, satisfies
from nomad_testkit.downloads.tool_versions import OPENTOFU_VERSION
from nomad_testkit.errors import PreflightError, TestkitError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.hcl.syntax import expression, unquoted
from nomad_testkit.onboarding.obstacles.review import Remedy, Review
from nomad_testkit.onboarding.obstacles.terraform_validation import validate_configuration
from nomad_testkit.onboarding.obstacles.variables import VarFiles, add_missing, note_placeholders
from nomad_testkit.onboarding.repository.var_files import TERRAFORM
from nomad_testkit.provision.terraform import tool
from nomad_testkit.provision.terraform.account.lookups import MissingLookup, missing_lookups
from nomad_testkit.provision.terraform.config import configuration
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module, blocks_in
from nomad_testkit.provision.terraform.config.origins import ANY, origins
from nomad_testkit.provision.terraform.config.regions import unmet
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import missing_variables, outside, preflight
from nomad_testkit.provision.terraform.variables.inputs import ZONE, uses, variables_of
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings

_VARIABLES = VarFiles("terraform-variables", "nomad_var_file", TERRAFORM, "nightly.tfvars", "TF_VAR_")
_READS = re.compile(
    r"""\b(?:templatefile|file|filebase64\w*|filemd5|filesha\d+)\(\s*((?:pathexpand\()?(?:"[^"]*"|[\w.-]+))\s*[,)]"""
)
_GUARDED = re.compile(r"\b(try|can|fileexists)\(|\?")
_UPLOADS = {"archive_file": ("source_file", "source_dir"), "aws_s3_object": ("source",)}
_OF_RESOURCE = re.compile(r"(?<![\w./-])(?:(?:module|data)\.|(?:aws|local|archive|null)_\w+\.\w+[.[])")
"""A path that comes from another block, which may create the file."""
_MOST_PLACES = 3


def check_configuration(review: Review, settings: Settings) -> None:
    """Check the example of the settings, if they name one."""
    if not settings.example:
        return
    example, before = chosen_example(settings, ""), len(review.obstacles)
    if isinstance(example, TerraformExample):
        root = Module.read(example.folder, workspace=settings.workspace)
        values = Values(example, root, settings, settings.target == "embedded")
        for kind, subject, check in (
            ("terraform-variables", "variables", _check_variables),
            ("terraform-modules", "modules", _check_modules),
            ("terraform", "version of Terraform", _check_version),
            ("terraform-paths", "paths", _check_paths),
            ("region", "region", _check_regions),
            ("outside", "providers", _check_outside),
            ("lookups", "lookups", _check_lookups),
            ("ami-unused", "AMI", _check_ami),
            ("configuration", "validation", validate_configuration),
        ):
            with review.checking(kind, f"the configuration's {subject}"):
                check(review, values)
    if len(review.obstacles) == before and not review.outside.keys() - {*(settings.allow_outside or ())}:
        preflight(example, settings)  # the night's own check, for whatever else it refuses


def _check_variables(review: Review, values: Values) -> None:
    # A night gives its AMI to the configuration, also in an account.
    supplied = {name for name, paths in values.image_variables.items() if () in paths}
    with suppress(TestkitError):  # the check of the lookups reports it
        setup = "\n".join(one.resources for one in _lookups(values))
        # A value would beat the output of the set-up configuration that another obstacle asks for.
        supplied |= {block.labels[0] for block in blocks_in(f"{setup}\n") if block.kind == "output"}
    missing = [one for one in missing_variables(values) if one.name not in supplied]
    zones = [f"{values.settings.region}{letter}" for letter in "abc"]
    for_zones = variables_of(uses(values.root, ZONE))
    known = {name: zones[0] if () in paths else zones for name, paths in for_zones.items() if paths in ([()], [(ANY,)])}
    add_missing(review, values.example.folder, missing, _VARIABLES, known)
    note_placeholders(review, values.example.folder, values.example.variables)


def _check_modules(review: Review, values: Values) -> None:
    remote = []
    for module in values.root.walk():
        for name in module.unread:  # Terraform may accept what python-hcl2 does not
            review.note(f"not searched for obstacles: {review.path(module.folder / name)}, which cannot be parsed here")
        for _, source in _absent_modules(module):
            if not source.startswith(("./", "../")):
                remote.append(re.sub(r"(?<=//)[^/@]*@|\?.*", "", source))  # either part may have a password
    if remote := list(dict.fromkeys(remote)):
        review.note(f"each night downloads these modules, which were not searched for obstacles: {', '.join(remote)}")
    configuration.root(values.example.folder)


def _check_version(review: Review, values: Values) -> None:
    blocks = (module.merged("terraform") for module in values.root.walk())
    required = ", ".join(
        dict.fromkeys(unquoted(str(one["required_version"])) for one in blocks if "required_version" in one)
    )
    opentofu, terraform = (".".join(map(str, tool.PRODUCTS[name].first)) for name in ("OpenTofu", "Terraform"))
    if any(satisfies(one, f"{required}, >= {opentofu}") for one in (OPENTOFU_VERSION, *named_versions(required))):
        return
    for path in filter(None, [values.settings.terraform or shutil.which("terraform"), shutil.which("tofu")]):
        with suppress(PreflightError):
            if satisfies(tool.checked(Path(path)).version, required):
                return
    what = f"{review.name(values.example.folder)} has the required_version {required}, which no OpenTofu meets"
    action = f"allow OpenTofu {OPENTOFU_VERSION} there, or put a fitting Terraform ({terraform} or newer) in PATH"
    review.add("terraform", what, Remedy(action))


def _absent_modules(module: Module) -> list[tuple[str, str]]:
    names = dict.fromkeys(block.labels[0] for block in module.of_kind("module"))
    absent = [name for name in names if name not in module.children]
    return [(name, unquoted(str(module.merged("module", name).get("source")))) for name in absent]


def _root_scope(values: Values) -> Scope:
    """Return the scope of the root module, without sensitive variables: what is computed gets printed."""
    declared = values.example.configuration.variables
    given = {**values.example.variables, **values.regions(values.settings.region)}
    return Scope(
        values.root,
        Inputs({name: given[name] for name in given if name in declared and not declared[name].sensitive}, {}),
    )


def _check_paths(review: Review, values: Values) -> None:
    """List missing files: `validate` knows no variable's value, reads no archive, and has no line to paste."""
    folder = values.example.folder
    missing: dict[Path, str] = {}
    for scope in _root_scope(values).scopes():
        places = {"module": str(scope.module.folder.absolute()), "root": ".", "cwd": "."}
        for block in (one for one in scope.module.blocks if one.kind != "variable"):
            is_switched = bool({"count", "for_each"} & block.body.keys())
            if is_switched and not any(one.index for one in scope.instances(block.kind, *block.labels)):
                continue
            uploads = [] if "depends_on" in block.body else _UPLOADS.get(next(iter(block.labels), ""), ())
            arguments = [
                *_read_files(block.body),
                *(expression(block.body[one]) for one in uploads if one in block.body),
            ]
            for argument in (one for one in arguments if not _OF_RESOURCE.search(one)):
                with suppress(UnknownError):
                    path = scope.binding(path=places).value(f"${{{argument.removeprefix('pathexpand(')}}}")
                    if isinstance(path, str) and not os.path.exists(file := folder / os.path.expanduser(path)):  # noqa: PTH110, PTH111
                        missing.setdefault(Path(os.path.normpath(file)), scope.module.prefix + block.address)
    if missing:
        review.add_paths("terraform-paths", folder, missing)


def _read_files(value: Any) -> Iterator[str]:
    """Yield the expressions for the files that a part of a block surely reads."""
    if isinstance(value, dict):
        yield from (one for key in value if key[:2] != "__" and key != "dynamic" for one in _read_files(value[key]))
    elif isinstance(value, list):
        yield from (one for item in value for one in _read_files(item))
    elif isinstance(value, str) and "${" in value:
        yield from (match[1] for match in _READS.finditer(value) if not _GUARDED.search(value[: match.start()]))


def _check_regions(review: Review, values: Values) -> None:
    settings = values.settings
    if values.upstream or not (values.embedded or settings.source("region") != "default"):
        return
    region = settings.region
    if wish := unmet(values.root, {**values.example.variables, **values.regions(region)}, region):
        what = f"{review.name(values.example.folder)} has {wish.found}, but the night runs in {region}"
        review.add("region", what, review.setting("nomad_region", wish.regions[0]))
        return
    if values.embedded:
        _check_other_regions(review, values, region)


def _check_other_regions(review: Review, values: Values, region: str) -> None:
    others, variables = {}, {}
    for scope in _root_scope(values).scopes():
        for block in (one for one in scope.module.of_kind("provider", "aws") if _is_used(scope.module, one)):
            with suppress(UnknownError):
                if (other := scope.value(block.body.get("region"))) not in (None, "", region):
                    place = f"{scope.module.prefix}{block.address}{_alias(block)}"
                    origin, *more = origins(scope.module, block.body["region"])
                    others[place], variables[place] = other, "" if more or origin.path else origin.variable
    if not others:
        return
    remedy = Remedy("take these regions from variables that nomad_var can set, or run with --target aws")
    if all(variables.values()):
        lines = dict.fromkeys(f"{name}={region}" for name in variables.values())
        remedy = review.setting("nomad_var", *lines, action="run with --target aws, or use one region; {}")
    listed = "".join(f"\n- {other} ({place})" for place, other in others.items())
    review.add("region", f"the embedded EC2 has one region, {region}, and providers use others:{listed}", remedy)


def _alias(provider: Block) -> str:
    return f".{unquoted(str(provider.body['alias']))}" if "alias" in provider.body else ""


def _is_used(module: Module, provider: Block) -> bool:
    users = [block.body.get(key) for block in module.blocks for key in ("provider", "providers")]
    return not _alias(provider) or bool(re.search(rf"\baws{re.escape(_alias(provider))}(?![\w-])", str(users)))


def _check_outside(review: Review, values: Values) -> None:
    for name, places in outside(values.root, values.example.variables).items():
        if not values.upstream or (name == "import" and not values.embedded):
            more = f" and {len(places) - _MOST_PLACES} more" if len(places) > _MOST_PLACES else ""
            review.outside[name] = ", ".join(places[:_MOST_PLACES]) + more


def _lookups(values: Values) -> list[MissingLookup]:
    return missing_lookups(values.example, values.settings) if values.embedded else []


def _check_lookups(review: Review, values: Values) -> None:
    settings = values.settings
    found = _lookups(values)
    if absent := [one for one in found if not one.apply_first]:
        lines = (f"\n- {one.what}, for {one.address}{one.note and '; '}{one.note}" for one in absent)
        folder = settings.setup or review.root / "nightly-setup"
        file = folder / "main.tf"
        text = "\n\n".join(one.resources for one in absent if one.resources)
        action = f"{'add to' if os.path.lexists(file) else 'create'} {review.path(file)}"
        remedies = [Remedy(f"{action}, which is applied first and never on AWS", text.splitlines())]
        remedies += [] if settings.setup else [review.setting("nomad_setup", review.path(folder), action="and {}")]
        remedies = remedies if text else [Remedy("change the configuration as noted, or run with --target aws")]
        what = "the embedded EC2 starts empty, and the configuration expects these to exist:"
        review.add("lookups", what + "".join(dict.fromkeys(lines)), *remedies)
    if own := [one for one in found if one.apply_first]:
        listed = "".join(dict.fromkeys(f"\n- {one.what}, for {one.address}" for one in own))
        remedy = review.setting("nomad_apply_first", *dict.fromkeys(one.apply_first for one in own))
        review.add("apply-first", f"the configuration looks these up before it has created them:{listed}", remedy)


def _check_ami(review: Review, values: Values) -> None:
    if values.image_uses or any(module.unread for module in values.root.walk()):
        return
    what = f"{review.name(values.example.folder)} has no instance or launch template that could take tonight's AMI"
    if any(map(_absent_modules, values.root.walk())):
        review.note(f"{what}, unless a downloaded module has one")
        return
    action = (
        "set nomad_infrastructure to the configuration that starts the hosts, or give them their AMI from a variable"
    )
    review.add("ami-unused", what, Remedy(action))
