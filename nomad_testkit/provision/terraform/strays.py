"""Terminate the instances and auto scaling groups that an apply has launched without recording them in its state.

A provider that crashes or is killed leaves such instances. `destroy` would then retry the deletion of their security
groups and subnets until its own time-out, before the sweep gets to them.
"""

from __future__ import annotations

import logging
from datetime import UTC, datetime

from nomad_testkit.errors import TerraformError
from nomad_testkit.provision.terraform.planned import strings_in
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import Target, find_instances

logger = logging.getLogger(__name__)

_ACCOUNTED_FOR = {GROUP_TAG, "aws:autoscaling:groupName"}
"""Tags of the hosts of a finished apply, and of those that their auto scaling group terminates."""


def terminate_strays(workspace: Workspace, runner: Runner, target: Target, run_id: str) -> list[str]:
    """Terminate the run's instances that are neither in the state nor in a group, and return their descriptions.

    Never raise: `destroy` and the sweep report what is left.
    """
    try:
        state = workspace.state(runner)
        known = {resource.values.get("id") for resource in state.resources}
        if not known:
            return []
        groups = _delete_groups(state, target, run_id)
        ec2 = target.client("ec2")
        filters = {f"tag:{RUN_TAG}": [run_id], "instance-state-name": ["pending", "running", "stopping", "stopped"]}
        strays = [
            instance_id
            for instance_id, instance in find_instances(ec2, filters).items()
            if instance_id not in known and _ACCOUNTED_FOR.isdisjoint(tag["Key"] for tag in instance["Tags"])
        ]
        if strays:
            ec2.terminate_instances(InstanceIds=strays, SkipOsShutdown=True)
    except (TerraformError, ValueError, KeyError, *AWS_ERRORS) as error:
        logger.debug("instances of %s that are not in its state are left to the sweep: %s", run_id, error)
        return []
    return [f"{what}, which was not in the state" for what in (*groups, *(f"instance {name}" for name in strays))]


def _delete_groups(state: State, target: Target, run_id: str) -> list[str]:
    """Delete the auto scaling groups that use the run's launch templates or configurations, with their instances.

    A group enters the state only once its instances run, and has no default tags. After `destroy`, nothing leads to it.
    """
    tagged = [{"Name": f"tag:{RUN_TAG}", "Values": [run_id]}]
    ec2, autoscaling = target.client("ec2"), target.client("autoscaling")
    own = {one["LaunchTemplateId"] for one in ec2.describe_launch_templates(Filters=tagged)["LaunchTemplates"]}
    # An imported one has other users, so only the tag counts; a launch configuration cannot have it.
    names = [one.values.get("id") for one in state.of_type("aws_launch_configuration")]
    configurations = autoscaling.describe_launch_configurations(LaunchConfigurationNames=names) if names else {}
    started = datetime.strptime(run_id.split("-")[1], "%Y%m%d").replace(tzinfo=UTC)
    launches = configurations.get("LaunchConfigurations", ())
    new = {one["LaunchConfigurationName"] for one in launches if one["CreatedTime"] >= started}
    recorded = {one.values.get("id") for one in state.of_type("aws_autoscaling_group")}
    pages = autoscaling.get_paginator("describe_auto_scaling_groups").paginate() if own or new else ()
    strays = [
        group["AutoScalingGroupName"]
        for page in pages
        for group in page["AutoScalingGroups"]
        if group["AutoScalingGroupName"] not in recorded
        if group.get("LaunchConfigurationName") in new
        or own.intersection(strings_in([group.get("LaunchTemplate"), group.get("MixedInstancesPolicy")]))
    ]
    for name in strays:
        autoscaling.delete_auto_scaling_group(AutoScalingGroupName=name, ForceDelete=True)
    return [f"auto scaling group {name}" for name in strays]
