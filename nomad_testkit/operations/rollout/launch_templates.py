"""Let an auto scaling group launch another AMI.

The group gets a copy of its launch template or launch configuration. The original may belong to Terraform, and other
groups may launch its latest version; the copy has the run's tags, so the teardown deletes it.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from copy import deepcopy
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import UsageError
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.faults.scaling import LAUNCH_SECONDS, Json, restore_source, update
from nomad_testkit.modules.steps import given
from nomad_testkit.runs.tags import EXPIRES_TAG, GROUP_TAG, RUN_TAG, tag_specification
from nomad_testkit.targets.aws.errors import AWS_ERRORS, INTERVAL, describe_error
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_SAME = ("InstanceType", "KeyName", "UserData", "KernelId", "RamdiskId", "EbsOptimized", "MetadataOptions")
"""The settings that launch configurations and launch templates name alike."""


def launch_data(cluster: Cluster, group: Json) -> dict[str, Any]:
    """Return what a group launches, as the data of a launch template. Raises UsageError and AWS_ERRORS."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    if any("LaunchTemplateSpecification" in override for override in mixed.get("Overrides", ())):
        raise UsageError(
            f"{group['AutoScalingGroupName']} has launch templates for single instance types; expected one for the "
            "group, since a rollout has one AMI"
        )
    if template := group.get("LaunchTemplate") or mixed.get("LaunchTemplateSpecification"):
        answer = (
            as_target(cluster.target)
            .client("ec2")
            .describe_launch_template_versions(
                LaunchTemplateId=template["LaunchTemplateId"], Versions=[template.get("Version") or "$Default"]
            )
        )
        return dict(answer["LaunchTemplateVersions"][0]["LaunchTemplateData"])
    answer = (
        as_target(cluster.target)
        .client("autoscaling")
        .describe_launch_configurations(LaunchConfigurationNames=[group["LaunchConfigurationName"]])
    )
    return as_template(answer["LaunchConfigurations"][0])


def as_template(configuration: Json) -> dict[str, Any]:
    """Convert a launch configuration: accounts that were opened since October 2024 cannot create any.

    >>> as_template({"ImageId": "ami-1", "KernelId": "", "SecurityGroups": ["sg-1"]})
    {'ImageId': 'ami-1', 'SecurityGroupIds': ['sg-1']}
    """
    data = given(**{key: configuration.get(key) for key in ("ImageId", *_SAME)})
    groups = list(configuration.get("SecurityGroups", ()))
    if (public := configuration.get("AssociatePublicIpAddress")) is not None:
        data["NetworkInterfaces"] = [{"DeviceIndex": 0, "AssociatePublicIpAddress": public, **given(Groups=groups)}]
    else:
        data |= given(
            SecurityGroupIds=[one for one in groups if one.startswith("sg-")],
            SecurityGroups=[one for one in groups if not one.startswith("sg-")],
        )
    if profile := configuration.get("IamInstanceProfile"):
        data["IamInstanceProfile"] = {"Arn" if profile.startswith("arn:") else "Name": profile}
    if price := configuration.get("SpotPrice"):
        data["InstanceMarketOptions"] = {"MarketType": "spot", "SpotOptions": {"MaxPrice": price}}
    tenancy = configuration.get("PlacementTenancy")
    devices = [
        {**device, "NoDevice": ""} if device.get("NoDevice") else given(**device)
        for device in configuration.get("BlockDeviceMappings", ())
    ]
    return data | given(
        BlockDeviceMappings=devices,
        Monitoring=configuration.get("InstanceMonitoring"),
        Placement=tenancy and {"Tenancy": tenancy},
    )


def source_of(group: Json, template: Json | None = None) -> dict[str, Any]:
    """Return the arguments of UpdateAutoScalingGroup for what a group launches from, or for another template.

    >>> source_of({"LaunchTemplate": {"LaunchTemplateId": "lt-1", "LaunchTemplateName": "web", "Version": "$Latest"}})
    {'LaunchTemplate': {'LaunchTemplateId': 'lt-1', 'Version': '$Latest'}}
    """
    if policy := deepcopy(group.get("MixedInstancesPolicy")):
        own = policy["LaunchTemplate"]["LaunchTemplateSpecification"]
        policy["LaunchTemplate"]["LaunchTemplateSpecification"] = _by_id(template or own)
        return {"MixedInstancesPolicy": policy}
    if template := template or group.get("LaunchTemplate"):
        return {"LaunchTemplate": _by_id(template)}
    return {"LaunchConfigurationName": group["LaunchConfigurationName"]}


def _by_id(template: Json) -> dict[str, Any]:
    """AWS reports the name and the id of a template, but accepts only one of them."""
    return given(LaunchTemplateId=template["LaunchTemplateId"], Version=template.get("Version"))


def with_image(data: Json, image: Json, old_root: str) -> dict[str, Any]:
    """Return the data of a launch template with another AMI, whose root device may have another name.

    >>> with_image({"BlockDeviceMappings": [{"DeviceName": "a"}]}, {"ImageId": "ami-2", "RootDeviceName": "b"}, "a")
    {'BlockDeviceMappings': [{'DeviceName': 'b'}], 'ImageId': 'ami-2'}
    """
    root = {"DeviceName": image.get("RootDeviceName") or old_root}
    devices = [{**one, **root} if one["DeviceName"] == old_root else one for one in data.get("BlockDeviceMappings", ())]
    return {**data, **given(BlockDeviceMappings=devices), "ImageId": image["ImageId"]}


@contextmanager
def launching(cluster: Cluster, group: Json, data: Mapping[str, Any]) -> Iterator[None]:
    """Let a group launch from a new template with this data. If the block fails, it gets its former one back."""
    name, succeeded = group["AutoScalingGroupName"], False
    copy, source = f"{cluster.run_id}-rollout-{secrets.token_hex(4)}", source_of(group)
    tags = {tag["Key"]: tag["Value"] for tag in group["Tags"] if tag["Key"] in (RUN_TAG, GROUP_TAG, EXPIRES_TAG)}

    def unless_succeeded() -> None:
        if not succeeded:
            restore_source(cluster, [], group=name, source=source, copy=copy)

    with Repairs() as repairs:
        what = f"let {name} launch its former AMI"
        repairs.plan(what, restore_source, cluster, [], instead=unless_succeeded, group=name, source=source, copy=copy)
        template = (
            as_target(cluster.target)
            .client("ec2")
            .create_launch_template(
                LaunchTemplateName=copy,
                LaunchTemplateData=data,
                TagSpecifications=[tag_specification("launch-template", tags)],
            )["LaunchTemplate"]
        )
        _use_new_template(cluster, name, source_of(group, {**template, "Version": "1"}))
        yield
        succeeded = True


def _use_new_template(cluster: Cluster, name: str, source: Json) -> None:
    """Update a group, and retry while Auto Scaling does not know the new template yet. Raises AWS_ERRORS."""
    deadline = Deadline.after(LAUNCH_SECONDS)

    def probe() -> Ok[None] | Pending:
        try:
            update(cluster, name, **source)
        except AWS_ERRORS as error:
            if deadline.passed or "The specified launch template" not in describe_error(error):
                raise
            return Pending(describe_error(error))
        return Ok(None)

    wait_until(f"the new launch template of {name}", probe, deadline=deadline, interval=INTERVAL)
