"""Terminate the instances that an apply has launched without recording them in its state.

A provider that crashes or is killed leaves such instances. `destroy` would then retry the deletion of their security
groups and subnets until its own time-out, before the sweep gets to them.
"""

from __future__ import annotations

import logging

from nomad_testkit.deployment.terraform.process import Runner
from nomad_testkit.deployment.terraform.workspace import Workspace
from nomad_testkit.errors import TerraformError
from nomad_testkit.modules.steps import GROUP_TAG, RUN_TAG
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
        known = {resource.values.get("id") for resource in workspace.state(runner).resources}
        if not known:
            return []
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
    return [f"instance {instance_id}, which was not in the state" for instance_id in strays]
