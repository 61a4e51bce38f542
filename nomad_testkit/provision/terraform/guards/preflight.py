"""Refuse a configuration before anything runs: for missing variables, another region, or effects outside the target.

This is checked with its local modules before a target is opened, and again once `init` has installed the others.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence

from nomad_testkit.errors import ExampleError, SettingsError, did_you_mean
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.regions import wishes
from nomad_testkit.provision.terraform.environment import other_workspace
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.outside import outside
from nomad_testkit.provision.terraform.variables.tfvars import in_environment, in_file
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings

_MOST_PLACES = 3


def preflight(example: Example, settings: Settings) -> None:
    """Check an example that has the settings' values, without a target. Raise as `refuse`, or SettingsError."""
    if isinstance(example, TerraformExample):
        embedded = settings.target == "embedded"
        known = embedded or settings.source("region") != "default"
        refuse(Values(example, Module.read(example.folder), settings, embedded), settings.region if known else None)
    elif settings.var_file:
        raise SettingsError(
            f"{settings.source('var_file')}: found {example.file}; expected an example of *.tf for a tfvars file, "
            "or --nomad-var NAME=VALUE"
        )


def refuse(values: Values, region: str | None) -> None:
    """Raise one ExampleError with everything that the user has to set; `region` is the target's, if it is known."""
    problems = [_missing(values)]
    if not values.upstream:
        problems += [_other_region(values, region), _without_consent(values)]
    elif not values.embedded:
        problems.append(_without_consent(values, only="import"))
    if any(problems):
        raise ExampleError("\n".join(f"{values.example.folder}: {problem}" for problem in problems if problem))


def notices(values: Values, region: str) -> Iterator[str]:
    """Yield what the user should know before a configuration is applied that `refuse` has accepted."""
    configuration = values.example.configuration
    for file in configuration.var_files if not configuration.unread else ():
        for name in (one.name for one in in_file(file, configuration.variables)):
            if name not in configuration.variables:
                hint = did_you_mean(name, configuration.variables)
                yield f"warning: {file} sets {name}, which the configuration does not declare{hint}"
    if selected := other_workspace(os.environ, values.example.folder):
        yield f'warning: {selected} is not used: a run has its own state, and terraform.workspace is "default"'
    if values.upstream and (problem := _other_region(values, region)):
        yield f"warning: {problem}"
    found = outside(values.root, values.example.variables)
    for name, places in found.items():
        allowed = name in (values.settings.allow_outside or ())
        remedy = "" if allowed else f"; --nomad-allow-outside {','.join(found)} confirms that this is intended"
        yield f"{'' if allowed else 'warning: '}{_listed(name, places)} can act outside the target{remedy}"


def _missing(values: Values) -> str:
    example, supplied = values.example, values.supplied()
    declared = example.configuration.variables
    have = {*supplied, *example.given, *in_environment(os.environ), *example.configuration.mentioned()}
    missing = [one for one in declared.values() if one.required and one.parsed and one.name not in have]
    if not missing:
        return ""
    lines = []
    for variable in missing:
        facts = ", ".join(filter(None, (_short(variable.type, 60), "sensitive" if variable.sensitive else "")))
        purpose = f": {_short(variable.purpose, 160)}" if variable.purpose else ""
        option = " (or use --nomad-ami AMI)" if () in values.image_variables.get(variable.name, ()) else ""
        lines.append(f"\n  - {variable.name}{f' ({facts})' if facts else ''}{purpose}{option}")
    unknown = dict.fromkeys(one.name for one in example.configuration.tfvars if one.name not in declared)
    hints = {name: did_you_mean(name, [variable.name for variable in missing]) for name in unknown}
    return (
        f"found no value for {len(missing)} required variable{'s' if len(missing) > 1 else ''}:{''.join(lines)}\n"
        "Expected a file with their values in --nomad-var-file FILE, or --nomad-var NAME=VALUE for each"
        + "".join(f"\nThere is a value for {name}, which is not declared{hint}" for name, hint in hints.items() if hint)
    )


def _other_region(values: Values, region: str | None) -> str:
    if region is None:
        return ""
    found = wishes(values.root, {**values.example.variables, **values.regions(region)})
    for group in ([wish for wish in found if wish.is_zone == is_zone] for is_zone in (False, True)):
        if group and not any(region in wish.regions for wish in group):
            return (
                f"found {group[0].found}; expected {region}, the region of the target. "
                f"--nomad-region {group[0].regions[0]} deploys there"
            )
    return ""


def _without_consent(values: Values, only: str = "") -> str:
    everything = outside(values.root, values.example.variables)
    found = {name: places for name, places in everything.items() if only in ("", name)}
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
    more = f" and {len(places) - _MOST_PLACES} more" if len(places) > _MOST_PLACES else ""
    return f"{name} ({', '.join(places[:_MOST_PLACES])}{more})"


def _short(text: str, length: int) -> str:
    return text if len(text) <= length else text[: length - 3] + "..."
