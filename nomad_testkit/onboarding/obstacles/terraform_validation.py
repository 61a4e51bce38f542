"""Run `validate` with a Terraform or OpenTofu of this machine, and list its errors."""

from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.errors import PreflightError
from nomad_testkit.onboarding.obstacles.review import DOWNLOAD_FIRST, Remedy, Review
from nomad_testkit.onboarding.obstacles.terraform_errors import each_once, without_missing_files
from nomad_testkit.provision.terraform.config.constraints import Conflict
from nomad_testkit.provision.terraform.tool import Tool, newer_tool, tool_at_hand
from nomad_testkit.provision.terraform.validation import Validation, validate
from nomad_testkit.provision.terraform.variables.values import Values

_VERSION, _VALIDATES = "nomad_provider_version", "the configuration validates only with that version"
_OLDER = ("~> 5.0", "~> 4.0")
"""The earlier major versions of the AWS provider that the embedded EC2 serves."""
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
            _add_errors(review, values, tool, replace(outcome, errors=tuple(errors)))
    return None


def _validates_with(review: Review, values: Values, tool: Tool, version: str) -> bool:
    settings = replace(values.settings, provider_version={**values.settings.provider_version, "aws": version})
    outcome = validate(values.example, settings, tool, lambda line: review.progress(f"{line} and aws {version}"))
    return not (outcome.errors or outcome.skipped)


def _add_conflicts(review: Review, name: str, conflicts: Sequence[Conflict]) -> None:
    for one in conflicts:
        remedies = [Remedy("pin each module to a version that fits the others")]
        if one.of_modules:
            action = "or let the night's copy follow the modules; {}"
            remedies.append(review.setting(_VERSION, f"{one.name}={one.of_modules}", action=action))
        review.add("provider-conflict", f"in {name}, {one}", *remedies)


def _add_errors(review: Review, values: Values, tool: Tool, outcome: Validation) -> None:
    name = review.name(values.example.folder)
    what = f"`{outcome.command}` refuses {name}:\n{each_once(outcome.errors)}"
    if all(error.startswith(_NO_MODULE) for error in outcome.errors):
        action = "create each module before the night; for a submodule, run `git submodule update --init`, also in CI"
        review.add("terraform-modules", what, Remedy(action))
        return
    remedies = [Remedy("correct the configuration; these errors may hide others")]
    if outcome.hint and "aws" not in values.settings.provider_version:
        if version := next((one for one in _OLDER if _validates_with(review, values, tool, one)), None):
            action = "or choose the older provider with which it validates; {}"
            remedies.append(review.known(_VERSION, f"aws={version}", since=_VALIDATES, action=action))
        else:
            what += (
                f"\nIt does not validate with the provider aws {' or '.join(_OLDER)} either, or those cannot be had."
            )
    review.add("terraform-syntax", what, *remedies)
