"""Record and tag every AMI that Packer made for a run, in every region, and destroy the copies with the run."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any

from nomad_testkit.deployment.inventory import unless_missing
from nomad_testkit.deployment.patience import patiently
from nomad_testkit.deployment.sweep import sweep
from nomad_testkit.deployment.templates.leftovers import ami_name, untagged
from nomad_testkit.errors import DeployError, TeardownError
from nomad_testkit.events import Progress
from nomad_testkit.images.packer import Made
from nomad_testkit.modules.steps import IMAGE, KEY_PAIR, RUN_TAG, SNAPSHOT, tag_list, tag_value
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error, is_not_found
from nomad_testkit.targets.base import Target, find_image, snapshots_of
from nomad_testkit.wait import Deadline

_REGIONS = "ami_regions"
"""In a run's description, the other regions that may have a copy of its AMI."""


def note_regions(run: Run, regions: Collection[str], target: Target) -> None:
    """Record the regions that may get a copy of the run's AMI."""
    if others := {*regions, *run.description().get(_REGIONS, ())} - {target.region, ""}:
        run.amend({_REGIONS: sorted(others)})


def copy_clients(run: Run, target: Target) -> dict[str, Callable[[str], Any]]:
    """Return the clients of each region that `note_regions` has recorded."""
    regions = run.description().get(_REGIONS, ())
    return {region: account.clients(region, endpoint_url=target.endpoint_url) for region in regions}


def claim(run: Run, made: Made, tags: Mapping[str, str], target: Target) -> None:
    """Give the run's tags to what Packer made, however the build ended: the teardown finds it by these.

    Raise DeployError, after all have been tried, with the AMIs that stay.
    """
    if made.images:
        run.amend({"amis": made.images})
    note_regions(run, {*made.regions, *made.images.values()}, target)
    faults = []
    for region, client in {target.region: target.client, **copy_clients(run, target)}.items():
        ec2 = client("ec2")
        amis = [ami for ami, where in made.images.items() if where == region]
        try:
            if target.time_limit is not None:
                amis += _unreported(ec2, run.run_id, tags)
        except AWS_ERRORS as error:
            faults.append(f"{region} cannot be searched for what Packer left: {describe_error(error)}")
        for ami in dict.fromkeys(amis):
            try:
                tag = partial(_tag, ec2, ami, tags)
                # AWS may still list an AMI that Packer has deleted, and not yet know one that Packer has reported.
                patiently(tag if ami in made.images else partial(unless_missing, tag))
            except AWS_ERRORS as error:
                where = f"in {region} or another account" if is_not_found(error) else f"in {region}"
                faults.append(
                    f"{ami} cannot be tagged, and stays {where} until you deregister it: {describe_error(error)}"
                )
    if faults:
        raise DeployError("\n".join(faults))


def _unreported(ec2: Any, run_id: str, tags: Mapping[str, str]) -> list[str]:
    """List the run's AMIs, which a failed build does not report; deal with its other untagged resources."""
    for pair in untagged(ec2, KEY_PAIR, run_id):
        ec2.delete_key_pair(KeyName=pair["KeyName"])
    for snapshot in untagged(ec2, SNAPSHOT, run_id):
        unless_missing(partial(ec2.create_tags, Resources=[snapshot["SnapshotId"]], Tags=tag_list(tags)))
    return [*(image["ImageId"] for image in untagged(ec2, IMAGE, run_id)), *_named_amis(ec2, run_id)]


def _named_amis(ec2: Any, run_id: str) -> list[str]:
    """List the AMIs with the name of a run. Raise boto3's errors."""
    filters = [{"Name": "name", "Values": [ami_name(run_id, "*")]}]
    return [image["ImageId"] for image in ec2.describe_images(Owners=["self"], Filters=filters).get("Images", ())]


def _tag(ec2: Any, ami: str, tags: Mapping[str, str]) -> None:
    image = find_image(ec2, ami) or {}
    if tag_value(image.get("Tags", ()), RUN_TAG) != tags[RUN_TAG]:
        ec2.create_tags(Resources=[ami], Tags=tag_list(tags))
        # Once tagging has worked, AWS knows the AMI.
        if snapshots := snapshots_of(image or find_image(ec2, ami) or {}):
            patiently(partial(ec2.create_tags, Resources=snapshots, Tags=tag_list(tags)))


def destroy_copies(run: Run, target: Target, progress: Progress) -> list[str]:
    """Destroy what a run has in other regions, and return what it was. Raise TeardownError after trying all."""
    gone: list[str] = []
    faults = []
    for region, client in copy_clients(run, target).items():
        try:
            deadline = Deadline.after(target.teardown_seconds)
            gone += sweep(client, run.run_id, run.journal, deadline=deadline, progress=progress)
        except TeardownError as error:
            faults.append(f"{region}: {error}")
    if faults:
        raise TeardownError("\n".join(faults))
    if _REGIONS in run.description():
        run.amend({_REGIONS: []})
    return gone
