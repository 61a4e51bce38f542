"""Refuse a configuration before anything runs: for missing variables, another region, or effects outside the target.

This is checked with its local modules before a target is opened, and again once `init` has installed the others.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from nomad_testkit.errors import ExampleError, SettingsError, did_you_mean, errors_as
from nomad_testkit.examples.example import Example
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.hcl.var_files import in_file
from nomad_testkit.provision.terraform.account import remote_states
from nomad_testkit.provision.terraform.account.first_stage import refuse_undeclared
from nomad_testkit.provision.terraform.account.lower_roots import lower_roots
from nomad_testkit.provision.terraform.account.setup_example import read_setup
from nomad_testkit.provision.terraform.ami_sets.matching import match
from nomad_testkit.provision.terraform.config.configuration import Declared
from nomad_testkit.provision.terraform.config.job_resources import can_stand_in, job_resources
from nomad_testkit.provision.terraform.config.module_tree import DEFAULT_WORKSPACE, Module
from nomad_testkit.provision.terraform.config.origins import origins, parts
from nomad_testkit.provision.terraform.config.regions import unmet, wishes
from nomad_testkit.provision.terraform.environment import other_workspace
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.written_files import files_outside, path_argument
from nomad_testkit.provision.terraform.variables.tfvars import in_environment
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings
from nomad_testkit.words import cut_end, short_list

_MOST_PLACES = 3
_OF_EXAMPLE = "Expected a file with their values in --nomad-var-file FILE, or --nomad-var NAME=VALUE for each"
_OF_SETUP = "Expected a default for each, or a terraform.tfvars there: your cluster's variables do not reach it"
_OF_LOWER_ROOT = "Expected var_file=FILE or var=NAME=VALUE at the end of its line"
_CONTAINED = {
    f"hashicorp/{name}"
    for name in ("aws", "archive", "cloudinit", "local", "null", "random", "template", "terraform", "time", "tls")
}
"""Providers that act on the target, in the state or in the run's copy; `terraform` is the built-in one."""
_USERS = ("resource", "data", "ephemeral", "action")
_GAP = r"(?:\s|/\*.*?\*/)"
_IN_TEXT = {
    "provider": rf'(?<![\w.-])(?:{"|".join(_USERS)}|provider){_GAP}+"?([^\W_][\w-]*?)(?:_[\w-]*)?"?{_GAP}*'
    rf'(?:(?<=["\s/])"?[\w-]+"?{_GAP}*)?\{{',
    "provisioner": rf'\bprovisioner{_GAP}*"?([\w-]+)"?{_GAP}*\{{',
    "source": r'([\w-]+)\s*=\s*\{[^{}]*\bsource\s*=\s*"(?:registry\.[\w.]+/)?([\w./-]+/[\w-]+)"',
}


def preflight(example: Example, settings: Settings) -> None:
    """Check an example that has the settings' values, without a target. Raise as `refuse`, or SettingsError."""
    if isinstance(example, TerraformExample):
        embedded = settings.target == "embedded"
        known = embedded or settings.source("region") != "default"
        root = Module.read(example.folder, workspace=settings.workspace)
        refuse(Values(example, root, settings, embedded), settings.region if known else None)
        if embedded and (setup := read_setup(example, settings)):
            with errors_as(SettingsError, settings.source("setup"), ExampleError):
                refuse(setup, settings.region, remedy=_OF_SETUP)
        for lower in lower_roots(example, settings) if embedded else ():
            with errors_as(SettingsError, settings.source("remote_states"), ExampleError):
                refuse(lower.values, settings.region, remedy=_OF_LOWER_ROOT)
    elif settings.var_file:
        raise SettingsError(
            f"{settings.source('var_file')}: found {example.file}; expected a Terraform configuration for a tfvars "
            "file, or --nomad-var NAME=VALUE"
        )
    elif settings.setup or settings.apply_first:
        source = settings.source("setup" if settings.setup else "apply_first")
        raise SettingsError(f"{source}: found {example.file}; expected a Terraform configuration for this setting")


def refuse(values: Values, region: str | None, *, remedy: str = _OF_EXAMPLE) -> None:
    """Raise one ExampleError with everything that the user has to set; `region` is the target's, if it is known."""
    refuse_undeclared(values.root, values.settings)
    problems = [_missing(values, remedy), _real_states(values), _other_region(values, region), _without_consent(values)]
    if any(problems):
        raise ExampleError("\n".join(f"{values.example.folder}: {problem}" for problem in problems if problem))
    if values.settings.amis:
        match(values, values.settings.amis).require_clear(values.example.folder)


def notices(values: Values, region: str) -> Iterator[str]:
    """Yield what the user should know before a configuration is applied that `refuse` has accepted."""
    configuration = values.example.configuration
    for file in configuration.var_files if not configuration.unread else ():
        for name in (one.name for one in in_file(file, configuration.variables)):
            if name not in configuration.variables:
                hint = did_you_mean(name, configuration.variables)
                yield f"warning: {file} sets {name}, which the configuration does not declare{hint}"
    chosen = values.settings.workspace or DEFAULT_WORKSPACE
    if selected := other_workspace(os.environ, values.example.folder, chosen):
        yield (
            f'warning: {selected} is not used: a run has its own state, and terraform.workspace is "{chosen}"; '
            "the setting nomad_workspace (--nomad-workspace) changes that value"
        )
    if values.embedded:
        wanted = wishes(values.root, {**values.example.variables, **values.regions(region)})
        for wish in (wish for wish in wanted if not wish.is_zone and region not in wish.regions):
            yield f"warning: found {wish.found}; an embedded EC2 has one region, {region}, and refuses the others"
    for name, places in outside_of(values).items():
        remedy = f"; {remote_states.REMEDY}" if name == remote_states.TYPE else ""
        yield f"{_listed(name, places)} can act outside the target{remedy}"


def missing_variables(values: Values) -> list[Declared]:
    """List the required variables that neither the user, nor the run, nor the set-up configuration sets."""
    example, supplied = values.example, values.supplied()
    if values.embedded and (setup := read_setup(example, values.settings)):
        supplied |= set(setup.example.configuration.outputs)
    declared = example.configuration.variables
    have = {*supplied, *example.given, *in_environment(os.environ), *example.configuration.mentioned()}
    return [one for one in declared.values() if one.required and one.parsed and one.name not in have]


def refused_providers(values: Values) -> list[str]:
    """List the installed providers that `refuse` would not let a run start."""
    installed = {path.name for path in values.root.folder.glob(".terraform/providers/*/*/*")}
    refused = outside(values.root, values.example.variables).keys() - {*(values.settings.allow_outside or ())}
    return sorted(installed & refused)


def _missing(values: Values, remedy: str) -> str:
    example, declared = values.example, values.example.configuration.variables
    if not (missing := missing_variables(values)):
        return ""
    lines = []
    for variable in missing:
        facts = ", ".join(filter(None, (cut_end(variable.type, 60), "sensitive" if variable.sensitive else "")))
        purpose = f": {cut_end(variable.purpose, 160)}" if variable.purpose else ""
        option = " (or use --nomad-ami AMI)" if () in values.image_variables.get(variable.name, ()) else ""
        lines.append(f"\n  - {variable.name}{f' ({facts})' if facts else ''}{purpose}{option}")
    unknown = dict.fromkeys(one.name for one in example.configuration.tfvars if one.name not in declared)
    hints = {name: did_you_mean(name, [variable.name for variable in missing]) for name in unknown}
    return (
        f"found no value for {len(missing)} required variable{'s' if len(missing) > 1 else ''}:{''.join(lines)}\n"
        + remedy
        + "".join(f"\nThere is a value for {name}, which is not declared{hint}" for name, hint in hints.items() if hint)
    )


def _other_region(values: Values, region: str | None) -> str:
    if region is None:
        return ""
    if wish := unmet(values.root, {**values.example.variables, **values.regions(region)}, region):
        return (
            f"found {wish.found}; expected {region}, the region of the target. "
            f"--nomad-region {wish.regions[0]} deploys there"
        )
    return ""


def _real_states(values: Values) -> str:
    """Refuse to read a state that may be production's. The consent to that works, but is never suggested."""
    if remote_states.TYPE in (values.settings.allow_outside or ()):
        return ""
    if not values.embedded and (places := remote_states.answered(values.root, values.settings)):
        return (
            f"found {', '.join(places)}, which on AWS would read the real state: {remote_states.KEY} applies only to "
            "the embedded target. Leave it out only for an account whose states are all for tests"
        )
    places = outside_of(values).get(remote_states.TYPE, [])
    return f"found {', '.join(places)}, whose state is outside the target; {remote_states.REMEDY}" if places else ""


def _without_consent(values: Values) -> str:
    found = {name: places for name, places in outside_of(values).items() if name != remote_states.TYPE}
    allowed = values.settings.allow_outside or ()
    lines = [f"\n  - {_listed(name, places)}" for name, places in found.items() if name not in allowed]
    if not lines:
        return ""
    return (
        f"found what can act outside the target, with your credentials and on this machine:{''.join(lines)}\n"
        f"Nothing has been planned or applied. To allow this, give --nomad-allow-outside "
        f"{','.join(sorted({*found, *allowed}))}"
    )


def _listed(name: str, places: Sequence[str]) -> str:
    return f"{name} ({short_list(places, _MOST_PLACES)})"


def outside_of(values: Values) -> dict[str, list[str]]:
    """Return `outside` for a run, which answers the remote states that have a lower root."""
    answered = remote_states.answered(values.root, values.settings) if values.embedded else []
    found = outside(values.root, values.example.variables)
    left = {name: [place for place in places if place not in answered] for name, places in found.items()}
    return {name: places for name, places in left.items() if places}


def outside(root: Module, values: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the name of each thing that acts outside the target, such as ``vault``, with the places that use it.

    `values` are those of the root variables. A block counts even if its `count` is 0: only a plan could tell.
    A `nomad_job` counts only if a run cannot replace it, or if it is still in an installed copy.
    """
    found: dict[str, list[str]] = {}
    jobs = [] if root.installed else job_resources(root)
    replaced = jobs if jobs and can_stand_in(root) else []
    for module in root.walk():
        for name, place in dict.fromkeys([*_in_blocks(module, values), *_in_texts(module)]):
            if module.prefix + place not in replaced:
                found.setdefault(name, []).append(module.prefix + place)
    for name, place in files_outside(root, values):
        if place not in found.setdefault(name, []):
            found[name].append(place)
    if root.installed and any(module.unread for module in root.walk()):
        for path in root.folder.glob(".terraform/providers/*/*/*"):
            if f"{path.parent.name.replace('opentofu', 'hashicorp')}/{path.name}" not in _CONTAINED:
                found.setdefault(path.name, ["installed by init"])
    return dict(sorted(found.items()))


def _in_blocks(module: Module, values: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    checked = [data for check in module.of_kind("check") for data in check.nested("data", 2)]
    for block in (*module.blocks, *checked):
        yield from ((provisioner.labels[0], block.address) for provisioner in block.nested("provisioner", 1))
        if block.kind in _USERS:
            chosen = re.search(r"[\w-]+", str(block.body.get("provider", "")))
            source = module.provider_source(chosen[0] if chosen else block.labels[0].partition("_")[0])
            if source not in _CONTAINED:
                yield source.rpartition("/")[2], block.address
            elif _reaches_out(module, block, values):
                yield block.labels[0], block.address
        elif block.kind == "import":  # the apply may change what it adopts
            yield "import", f"import of {str(block.body.get('to')).strip('${}')}".replace('"', "")
        elif block.kind == "provider" and module.provider_source(block.labels[0]) == "hashicorp/aws":
            yield from [("endpoints", block.address)] if _has_own_endpoints(module, block, values) else []


def _has_own_endpoints(module: Module, provider: Block, values: Mapping[str, Any]) -> bool:
    """Return whether an AWS provider may call other hosts than AWS's, which no proxy or account limit covers."""
    dynamic = provider.dynamic("endpoints")
    blocks = [*provider.nested("endpoints"), *(content for block in dynamic for content in block.nested("content"))]
    urls = [url for block in blocks for name, url in block.body.items() if not name.startswith("__")]
    texts = [text for url in urls for text in _texts(module, url, values)]
    return any(not re.search(r'\.(amazonaws\.com(\.cn)?|api\.aws)/?"?$', text) for text in texts)


def _reaches_out(module: Module, block: Block, values: Mapping[str, Any]) -> bool:
    """Return whether a block of a contained provider is one of its exceptions."""
    type_, body = block.labels[0], block.body
    if type_ == "terraform_remote_state":
        return unquoted(str(body.get("backend"))) not in ("local", "s3")
    if argument := path_argument(block):
        return any(re.match(r'"?/|.*pathexpand\(', text) for text in _texts(module, body.get(argument), values))
    return type_ == "aws_lambda_invocation" or (type_ == "tls_certificate" and "url" in body)


def _texts(module: Module, value: Any, values: Mapping[str, Any]) -> list[str]:
    """List the texts that a value can have; one that is computed, as it is written."""
    texts: list[Any] = []
    for origin in origins(module, value):
        texts += parts(values.get(origin.variable), origin.path) if origin.variable else [origin.literal or value]
    if start := re.match(r'"\$\{((?:var|local)\.[\w-]+)\}.', str(value)):  # such as "${var.folder}/key.pem"
        texts += _texts(module, f"${{{start[1]}}}", values)
    return [str(text) for text in texts if text]


def _in_texts(module: Module) -> Iterator[tuple[str, str]]:
    """Search the files that cannot be parsed; rather a comment too many than a provider too few."""
    for file, text in module.unread.items():
        names, provisioners, required = (re.findall(pattern, text, re.DOTALL) for pattern in _IN_TEXT.values())
        sources = [*map(module.provider_source, names), *(source.lower() for _, source in required)]
        providers = [source.rpartition("/")[2] for source in sources if source not in _CONTAINED]
        blocks = re.findall(r"^\s*(import|endpoints)\s*\{", text, re.MULTILINE)
        yield from ((name, f"{file}, which cannot be parsed") for name in (*providers, *provisioners, *blocks))
