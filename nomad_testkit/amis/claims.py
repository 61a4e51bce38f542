"""Record and tag every AMI that Packer made for a run, in every region."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from nomad_testkit.amis.packer.program import Made
from nomad_testkit.errors import DeployError
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import IMAGE, KEY_PAIR, RUN_TAG, SNAPSHOT, tag_list, tag_value
from nomad_testkit.sweep.other_regions import copy_clients, note_regions
from nomad_testkit.sweep.packer_leftovers import ami_name, untagged
from nomad_testkit.sweep.resources import unless_missing
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error, is_not_found
from nomad_testkit.targets.aws.patience import patiently
from nomad_testkit.targets.base import Target, find_image, snapshots_of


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
