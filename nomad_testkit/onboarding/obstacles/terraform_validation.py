"""Run `validate` with a Terraform or OpenTofu of this machine, and list its errors."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.errors import PreflightError
from nomad_testkit.onboarding.obstacles.review import DOWNLOAD_FIRST, Remedy, Review
from nomad_testkit.onboarding.obstacles.terraform_errors import each_once, without_missing_files
from nomad_testkit.provision.terraform.config.constraints import Conflict
from nomad_testkit.provision.terraform.tool import Tool, newer_tool, tool_at_hand
from nomad_testkit.provision.terraform.validation import Validation, validate
from nomad_testkit.provision.terraform.variables.values import Values

_NO_MODULE = "Error: Unreadable module directory"


def tool_for(review: Review, values: Values) -> Tool | None:
    """Return a program of this machine for a configuration, or record why there is none."""
    folder, name = values.example.folder, review.name(values.example.folder)
    try:
        tool = tool_at_hand(values.settings.terraform, folder) or newer_tool(folder)
    except PreflightError as error:
        review.unvalidated.append(f"{name}: it needs {error.missing[0].what}")
        return None
    if tool is None:
        review.unvalidated.append(f"{name}: this machine has no OpenTofu or Terraform that fits; {DOWNLOAD_FIRST}")
    return tool


def validate_configuration(review: Review, values: Values, tool: Tool | None) -> Values | None:
    """List the errors of `init` and `validate`, or why they could not run. Return a valid root with all its modules."""
    if tool is None:
        return None
    with review.checking("configuration", "the configuration's validation"):
        folder, name = values.example.folder, review.name(values.example.folder)
        outcome = validate(values.example, values.settings, tool, review.progress)
        review.note_substitutions(outcome.substitutions)
        if outcome.skipped:
            review.unvalidated.append(f"{name}: {outcome.skipped}")
        elif outcome.conflicts:
            _add_conflicts(review, name, outcome.conflicts)
        elif not outcome.errors:
            review.validated.append(f"`{outcome.command}` accepts {name}")
            return replace(values, root=outcome.root) if outcome.root else None
        elif errors := without_missing_files(review, folder, outcome.errors):
            _add_errors(review, values, replace(outcome, errors=tuple(errors)))
    return None


def _add_conflicts(review: Review, name: str, conflicts: Sequence[Conflict]) -> None:
    for one in conflicts:
        remedies = [Remedy("pin each module to a version that fits the others")]
        if one.of_modules:
            action = "or let the night's copy follow the modules; {}"
            remedies.append(review.setting("nomad_provider_version", f"{one.name}={one.of_modules}", action=action))
        review.add("provider-conflict", f"in {name}, {one}", *remedies)


def _add_errors(review: Review, values: Values, outcome: Validation) -> None:
    name = review.name(values.example.folder)
    what = f"`{outcome.command}` refuses {name}:\n{each_once(outcome.errors)}\n{outcome.hint}".rstrip()
    if all(error.startswith(_NO_MODULE) for error in outcome.errors):
        action = "create each module before the night; for a submodule, run `git submodule update --init`, also in CI"
        review.add("terraform-modules", what, Remedy(action))
        return
    remedies = [Remedy("correct the configuration; these errors may hide others")]
    if outcome.hint and "aws" not in values.settings.provider_version:
        action = "or, if it was written for an older provider, choose that version, for example like this; {}"
        remedies.append(review.setting("nomad_provider_version", "aws=~> 4.0", action=action))
    review.add("terraform-syntax", what, *remedies)
