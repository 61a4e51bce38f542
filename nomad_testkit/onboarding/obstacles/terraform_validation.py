"""Run `validate` with a Terraform or OpenTofu of this machine, and list its errors."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import PreflightError
from nomad_testkit.onboarding.obstacles.review import DOWNLOAD_FIRST, Remedy, Review
from nomad_testkit.provision.terraform.tool import tool_at_hand
from nomad_testkit.provision.terraform.validation import validate
from nomad_testkit.provision.terraform.variables.values import Values

_NO_MODULE = "Error: Unreadable module directory"
_NO_FILE = re.compile(r'no\s+file\s+exists\s+at\s+"?(.+?)"?;', re.DOTALL)


def validate_configuration(review: Review, values: Values) -> None:
    """List the errors of `init` and `validate` as an obstacle, or record why they could not run."""
    example, settings = values.example, values.settings
    name = review.name(example.folder)
    try:
        tool = tool_at_hand(settings.terraform, example.folder)
    except PreflightError as error:
        review.unvalidated.append(f"{name}: it needs {error.missing[0].what}")
        return
    if tool is None:
        review.unvalidated.append(f"{name}: this machine has no OpenTofu or Terraform that fits; {DOWNLOAD_FIRST}")
        return
    outcome = validate(example, settings, tool, review.progress)
    if outcome.skipped:
        review.unvalidated.append(f"{name}: {outcome.skipped}")
        return
    if not outcome.errors:
        review.validated.append(f"`{outcome.command}` accepts {name}")
        return
    listed = {path.name for path in review.missing_paths}
    errors = tuple(one for one in outcome.errors if not listed.intersection(_missing_files(one)))
    if not (outcome := replace(outcome, errors=errors)).errors:
        return
    what = f"`{outcome.command}` refuses {name}:\n{outcome.listed()}"
    if all(error.startswith(_NO_MODULE) for error in outcome.errors):
        action = "create each module before the night; for a submodule, run `git submodule update --init`, also in CI"
        review.add("terraform-modules", what, Remedy(action))
        return
    remedies = [Remedy("correct the configuration; these errors may hide others")]
    if outcome.hint and "aws" not in settings.provider_version:
        action = "or, if it was written for an older provider, choose that version, for example like this; {}"
        remedies.append(review.setting("nomad_provider_version", "aws=~> 4.0", action=action))
    review.add("terraform-syntax", what, *remedies)


def _missing_files(error: str) -> list[str]:
    return [Path(path).name for path in _NO_FILE.findall(error)]
