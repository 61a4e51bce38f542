"""Find what Packer created for a run but did not tag.

Before version 1.0.2 of its plugin, Packer never tags its key pair, and tags an AMI only at the end of the build.
"""

import re
from collections.abc import Iterator
from typing import Any

from nomad_testkit.runs.tags import IMAGE, KEY_PAIR, RUN_TAG, SNAPSHOT, tag_list, tag_value
from nomad_testkit.targets.base import find_instances, snapshots_of

BUILDER_TAG = "nomad-testkit-packer"
"""Marks the build instance: an AMI that somebody made of another instance of a run is not the run's."""
_RUN = r"(nt-[0-9]{8}-[0-9a-f]{6})"
_MADE_OF = re.compile(r"Created by CreateImage\((i-\w+)\)")


def ami_name(run_id: str, number: int | str) -> str:
    """Name the AMI of a source. It says neither Nomad nor Consul, since production may search for ``*nomad*``."""
    return f"testkit-{run_id}-{number}"


def key_pair_name(run_id: str, number: int | str) -> str:
    """Name the temporary key pair of a source; the policy for Packer allows only this prefix."""
    return f"packer_{run_id}-{number}"


def untagged(ec2: Any, kind: str, run_id: str | None = None) -> list[dict[str, Any]]:
    """Describe the resources of a kind that Packer made for a run, or for any, and that have no tag at all.

    Each is returned as if it had the tag of its run. Raise boto3's errors unchanged.
    """
    find = {KEY_PAIR: _key_pairs, IMAGE: _images, SNAPSHOT: _snapshots}.get(kind)
    return [
        {**facts, "Tags": tag_list({RUN_TAG: owner})}
        for facts, owner in (find(ec2) if find else ())
        if owner and run_id in (None, owner) and not facts.get("Tags")
    ]


def tag_untagged(ec2: Any, run_id: str) -> None:
    """Give the run's tag to its untagged AMIs and snapshots: the IAM policy lets a sweep delete only what has it.

    Raise boto3's errors unchanged.
    """
    images = untagged(ec2, IMAGE, run_id)
    snapshots = {one["SnapshotId"] for one in untagged(ec2, SNAPSHOT, run_id)}
    snapshots |= {name for image in images for name in snapshots_of(image)}
    if ids := [*(image["ImageId"] for image in images), *sorted(snapshots)]:
        ec2.create_tags(Resources=ids, Tags=tag_list({RUN_TAG: run_id}))


def _owner(pattern: str, name: str) -> str:
    return match[1] if (match := re.fullmatch(pattern, name)) else ""


def _key_pairs(ec2: Any) -> Iterator[tuple[dict[str, Any], str]]:
    for pair in ec2.describe_key_pairs().get("KeyPairs", ()):
        yield pair, _owner(key_pair_name(_RUN, "[0-9]+"), pair["KeyName"])


def _builders(ec2: Any) -> dict[str, str]:
    """Map build instances to their runs; AWS lists a terminated one for about an hour."""
    found = find_instances(ec2, {"tag-key": [BUILDER_TAG]})
    return {name: tag_value(facts["Tags"], BUILDER_TAG) for name, facts in found.items()}


def _images(ec2: Any) -> Iterator[tuple[dict[str, Any], str]]:
    # With encrypt_boot, the first AMI has a random name, so only its instance says whose it is.
    builders, region = _builders(ec2), ec2.meta.region_name
    filters = [] if builders else [{"Name": "name", "Values": [ami_name("nt-*", "*")]}]
    for page in ec2.get_paginator("describe_images").paginate(Owners=["self"], Filters=filters):
        for image in page.get("Images", ()):
            # A copy from another region may be a release that the user made under the same name.
            name = image.get("Name", "") if image.get("SourceImageRegion", region) == region else ""
            yield image, builders.get(image.get("SourceInstanceId", "")) or _owner(ami_name(_RUN, "[0-9]+"), name)


def _snapshots(ec2: Any) -> Iterator[tuple[dict[str, Any], str]]:
    if builders := _builders(ec2):
        for page in ec2.get_paginator("describe_snapshots").paginate(OwnerIds=["self"]):
            for snapshot in page.get("Snapshots", ()):
                if made_of := _MADE_OF.search(snapshot.get("Description", "")):
                    yield snapshot, builders.get(made_of[1], "")
