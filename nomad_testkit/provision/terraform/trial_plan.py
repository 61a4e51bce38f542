"""Plan an example against an embedded EC2 as a deployment would, and launch none of its hosts."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from nomad_testkit.errors import TerraformError
from nomad_testkit.provision.apply import Context, create_key_pair
from nomad_testkit.provision.terraform.account.lookups import MissingLookup, failed_lookups
from nomad_testkit.provision.terraform.account.setup import with_setup
from nomad_testkit.provision.terraform.copy.refused import without_refused
from nomad_testkit.provision.terraform.deploy import guarded_copy, running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.overrides import original_names
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.vendor_lookups import fetch_looked_up_images
from nomad_testkit.provision.terraform.workspace import PLAN, Workspace, apply_plan, saved_plan
from nomad_testkit.wait import Deadline


@dataclass(frozen=True)
class TrialPlan:
    """What the plan has shown. It contains no secret."""

    errors: Sequence[str]
    """In the program's words, without those that `lookups` explain."""
    lookups: Sequence[MissingLookup]
    missing_files: Mapping[str, str]
    """The uploads that only an apply would read, each with its resource."""


def trial_plan(example: TerraformExample, tool: Tool, context: Context, deadline: Deadline) -> TrialPlan:
    """Apply what comes before an example, and plan the rest. The caller destroys the run. Raise TestkitError."""
    run, target, settings, progress = context.run, context.target, context.settings, context.progress
    example = with_setup(example, context, deadline, progress)
    workspace, needs_key_pair = guarded_copy(example, tool, context, deadline=deadline, progress=progress)
    if needs_key_pair:
        create_key_pair(context, deadline)
    plan = None
    with running_again(workspace, run.run_id, target, {}) as runner:
        fetch_looked_up_images(workspace, runner, example, context, deadline)
    with running_again(workspace, run.run_id, target, {}) as runner:  # without the errors of that search
        planning = partial(saved_plan, workspace, runner, workspace.folder / PLAN, deadline)
        try:
            if settings.apply_first and planning(settings.apply_first):
                apply_plan(workspace, runner, deadline, progress)
            plan = without_refused(planning, workspace, runner, example.variables, progress)
        except TerraformError:
            if not runner.errors:
                raise
    lookups = failed_lookups(runner, example, settings)
    places = [f"in {one.address}" for one in lookups]
    errors = [original_names(one) for one in runner.errors if not any(place in one for place in places)]
    return TrialPlan(errors, lookups, _missing_uploads(plan or {}, workspace, runner))


def _missing_uploads(plan: Mapping[str, Any], workspace: Workspace, runner: Runner) -> dict[str, str]:
    planned = [(one, one["change"]["after"] or {}) for one in plan.get("resource_changes", ())]
    written = {values.get(key) for _, values in planned for key in ("filename", "output_path")}
    return {
        runner.hide(source): one["address"]
        for one, values in planned
        if one["type"] in ("aws_s3_object", "aws_s3_bucket_object") and (source := values.get("source"))
        if source not in written and not (workspace.directory / source).exists()
    }
