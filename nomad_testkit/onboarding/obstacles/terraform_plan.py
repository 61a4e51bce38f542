"""Demonstrate with a plan against the embedded EC2 that a configuration has no obstacle."""

import logging
from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.deployment.teardown import new_run
from nomad_testkit.errors import Ec2Error, PreflightError, headline
from nomad_testkit.events import Progress
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.onboarding.obstacles.review import Remedy, Review
from nomad_testkit.onboarding.obstacles.terraform_errors import each_once, without_missing_files
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.account.lookups import MissingLookup
from nomad_testkit.provision.terraform.guards.preflight import outside_of
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.trial_plan import TrialPlan, trial_plan
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import NO_DOWNLOADS
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.substitutions import collected, stand_in_warnings
from nomad_testkit.targets import open_target
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

_SECONDS = 900.0
_ONLY_IN_AN_APPLY = frozenset({"local-exec", "remote-exec", "file", "local_file", "local_sensitive_file"})


def plan_configuration(
    review: Review, values: Values, below: Sequence[Values], tool: Tool
) -> Sequence[MissingLookup] | None:
    """List the errors of a plan, and return the lookups that it misses; None if it cannot run.

    The roots `below` are applied first. All have their downloaded modules. Raise TestkitError.
    """
    folder, name = values.example.folder, review.name(values.example.folder)
    if why := _why_not(values, below):
        review.unvalidated.append(f"the plan of {name}: {why}")
        return None
    review.progress(f"planning {folder} against the embedded EC2")
    try:
        with collected() as substituted:
            plan = _planned(values, tool, review.progress)
    except (PreflightError, Ec2Error) as error:
        review.unvalidated.append(f"the plan of {name}: the embedded EC2 cannot run here: {headline(error)}")
        return None
    # A night downloads the images.
    review.note_substitutions(line for line in substituted if not stand_in_warnings([line]))
    if plan.missing_files and "local-exec" not in outside_of(values):  # which may write them
        review.add_paths("terraform-paths", folder, {folder / path: one for path, one in plan.missing_files.items()})
    command = f"`{tool.path.name} plan`"
    if errors := without_missing_files(review, folder, plan.errors):
        remedy = Remedy("give the variables other values, or correct the configuration; these errors may hide others")
        review.add("terraform-plan", f"{command} fails for {name} on the embedded EC2:\n{each_once(errors)}", remedy)
    if not (plan.errors or plan.lookups):
        review.validated.append(f"{command} succeeds for {name} on the embedded EC2")
    return plan.lookups


def _why_not(values: Values, below: Sequence[Values]) -> str:
    """Return what a plan would do outside the embedded EC2, if anything. A consent to that is for nights."""
    acting = set(outside_of(values))
    if not values.settings.apply_first:
        acting -= _ONLY_IN_AN_APPLY
    for one in below:
        acting |= outside_of(one).keys()
    acting -= _harmless(values)
    return f"`init` does not run {', '.join(sorted(acting))}, which can act outside the test" if acting else ""


def _harmless(values: Values) -> set[str]:
    """Return the consents that `init` uses: many configurations ask a site for this machine's address."""
    return {"http"} & {*(values.settings.allow_outside or ())}


def _planned(values: Values, tool: Tool, progress: Progress) -> TrialPlan:
    with scratch_folder() as scratch:
        settings = replace(
            values.settings,
            terraform=tool.path,
            allow_outside=(*_ONLY_IN_AN_APPLY, *_harmless(values)),
            artifacts=scratch,
            egress=False,
            provisioning_egress=False,
            cached_releases=False,
            keep=False,
            source_mirror=NO_DOWNLOADS,
            source_stand_in=True,
            ami=None,
            amis={},
        )
        with (
            open_target(settings, progress=progress) as target,
            new_run(settings, [], target=target, progress=logger.debug) as run,
        ):
            settings = replace(settings, ami=target.own_image)  # tonight's is not built yet
            example = values.example.replace(ami_id=target.own_image) if values.example.ami_id else values.example
            context = Context(run, write_key_pair(run.key_path), target, {}, settings, logger.debug)
            return trial_plan(example, tool, context, Deadline.after(_SECONDS))
