"""The required variables of a configuration or template that have no value, each with a choice."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.amis.packer.substitutes import open_variables
from nomad_testkit.errors import TestkitError
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.syntax import is_metadata
from nomad_testkit.hcl.variables import Declaration, declarations
from nomad_testkit.onboarding.obstacles.empty_account import empty_account
from nomad_testkit.onboarding.repository.environments import Environment
from nomad_testkit.onboarding.repository.reading import ReadTemplate
from nomad_testkit.onboarding.repository.var_files import (
    PACKER,
    TERRAFORM,
    environment_of_file,
    files_near,
    is_example,
    values_in,
)
from nomad_testkit.onboarding.values.choice import Chooser, Variable
from nomad_testkit.provision.terraform.account.lookups import missing_lookups
from nomad_testkit.provision.terraform.config import configuration
from nomad_testkit.provision.terraform.config.module_tree import Module, blocks_in
from nomad_testkit.provision.terraform.config.server_counts import scripts_of
from nomad_testkit.provision.terraform.guards.preflight import missing_variables
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.redaction import is_secret_name, redact
from nomad_testkit.settings import Settings

_SET_BY_RUN = ("aws_region", "ec2_endpoint", "consul_version", "nomad_version")
_OF_USER = re.compile(r"\{\{\s*user\s+`([\w-]+)`\s*\}\}")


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


OF_TERRAFORM = VarFiles("terraform-variables", "nomad_var_file", TERRAFORM, "nightly.tfvars", "TF_VAR_")
_OF_HCL = VarFiles("packer-variables", "nomad_template_var_file", PACKER, "nightly.pkrvars.hcl", "PKR_VAR_")
_OF_JSON = VarFiles("packer-variables", "nomad_template_var_file", PACKER, "nightly.pkrvars.json", "")


@dataclass(frozen=True)
class Missing:
    """Those of one configuration or template."""

    subject: Path
    how: VarFiles
    variables: Sequence[Variable] = ()
    near: Sequence[Path] = field(default=())
    """The files that may have values for it, except production's."""

    @property
    def folder(self) -> Path:
        """Where its var files belong."""
        return self.subject if self.subject.is_dir() else self.subject.parent


def of_configuration(values: Values, root: Path, architecture: str) -> Missing:
    """Return those of a root module in the repository `root`, whose AMIs have an architecture."""
    # A night gives its AMI to the configuration, also in an account.
    supplied = {name for name, paths in values.image_variables.items() if () in paths}
    with suppress(TestkitError):  # the check of the lookups reports it
        lookups = missing_lookups(values.example, values.settings) if values.embedded else []
        setup = "\n".join(one.resources for one in lookups)
        # A value would beat the output of the set-up configuration that another obstacle asks for.
        supplied |= {block.labels[0] for block in blocks_in(f"{setup}\n") if block.kind == "output"}
    example, declared = values.example, declarations(values.root.of_kind("variable"))
    missing = [declared[one.name] for one in missing_variables(values) if one.name not in supplied]
    if not missing:
        return Missing(example.folder, OF_TERRAFORM)
    given = {**example.variables, **values.regions(values.settings.region)}
    known = {name: value for name, value in given.items() if name in declared and not declared[name].sensitive}
    scripts = {}
    with suppress(TestkitError):  # the check of the modules reports it
        scripts = scripts_of(values.root, configuration.root(example.folder))
    chooser = Chooser(values.root, known, values.settings, scripts, architecture)
    return _chosen(example.folder, OF_TERRAFORM, missing, chooser, root)


def of_template(read: ReadTemplate, path: Path, only: str, settings: Settings, root: Path) -> Missing:
    """Return those of a template in the repository `root`."""
    given, how = read.values.variables, _OF_HCL if read.values.is_hcl else _OF_JSON
    unset = {name for name, value in given.items() if value is None and name not in _SET_BY_RUN}
    unset -= set() if "aws_region" in read.outline.defaults else {"region"}
    if "host_scripts" in read.outline.defaults:  # a copy of the bundled template
        unset.discard("allowed_ssh_cidr_blocks")
    if settings.target == "embedded":
        unset -= open_variables(read.outline, only, empty_account(settings.region)).keys()
    if read.values.is_hcl:
        missing = [one for one in read.outline.declared.values() if one.required and one.name in unset]
    else:
        hidden = read.outline.sensitive
        missing = [
            Declaration(name, {"type": "string", "sensitive": name in hidden}) for name in given if name in unset
        ]
    if not missing:
        return Missing(path, how)
    known = {name: value for name, value in given.items() if value is not None and name not in read.outline.sensitive}
    architecture = next(map(read.architecture, read.chosen(only or None)), "")
    return _chosen(path, how, missing, Chooser(_as_module(read), known, settings, architecture=architecture), root)


def _chosen(subject: Path, how: VarFiles, missing: Sequence[Declaration], chooser: Chooser, root: Path) -> Missing:
    folder = subject if subject.is_dir() else subject.parent
    near = files_near(folder, root, how.pattern) if folder.is_relative_to(root) else []
    near = [file for file in near if environment_of_file(file, folder) != Environment.PRODUCTION]
    plain = {one.name for one in missing if not (one.sensitive or is_secret_name(one.name))}
    examples = {
        name: value
        for file in reversed(near)
        if is_example(file)
        for name, value in values_in(file, plain).items()
        if name in plain and redact(str(value)) == str(value)
    }
    return Missing(subject, how, chooser.choose(missing, examples), near)


def _as_module(read: ReadTemplate) -> Module:
    """Return a template in the terms of Terraform, whose variables and locals are written alike."""
    outline = read.outline
    if not read.values.is_hcl:
        builders = [Block("source", (one.type, one.names[0]), one.blocks[0].body) for one in outline.builds]
        steps = [Block("build", (), step.block.body) for one in outline.builds for step in one.steps if step.block]
        return Module(read.folder, blocks=[Block(one.kind, one.labels, _in_hcl(one.body)) for one in builders + steps])
    blocks = [*outline.readable("locals"), *outline.readable("source", 2), *outline.readable("data", 2)]
    blocks += [Block("locals", (), {one.labels[0]: one.body.get("expression")}) for one in outline.readable("local", 1)]
    for build in outline.builds:
        blocks += [Block("source", (build.type, build.names[0]), one.body) for one in build.blocks[1:]]
        # A step's `source` is a path, unlike that of a module.
        blocks += [Block("build", (), {step.kind: [step.block.body]}) for step in build.steps if step.block]
    return Module(read.folder, blocks=blocks)


def _in_hcl(value: Any) -> Any:
    """Rewrite the references to the variables of a legacy template."""
    if isinstance(value, Mapping):
        return {key: _in_hcl(item) for key, item in value.items() if not is_metadata(key)}
    if isinstance(value, list):
        return [_in_hcl(item) for item in value]
    return _OF_USER.sub(r"${var.\1}", value) if isinstance(value, str) else value
