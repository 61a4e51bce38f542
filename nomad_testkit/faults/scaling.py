"""Changes that a rollout makes to auto scaling groups for a while, and how they are undone."""

import logging
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.ec2.machines.spec import QEMU, RUNTIME_TAG
from nomad_testkit.errors import DeployError, WaitTimeout
from nomad_testkit.faults.repairs import UndoOrder, undoes
from nomad_testkit.targets.aws.errors import as_probe, code_of, probe_aws, retry_transient, unless_missing
from nomad_testkit.targets.aws.scaling_groups import find_scaling_group, scaling_groups
from nomad_testkit.targets.base import as_target, find_instances
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

Json = Mapping[str, Any]

TERMINATION_SECONDS = 900.0
"""A load balancer alone delays a termination by 300 s, unless it is configured otherwise."""
HOOK_SECONDS = 60.0
"""How long a lifecycle hook may delay the termination of a drained host; its own time-out is an hour by default."""
LAUNCH_SECONDS = 60.0
"""How long AWS may take to begin a launch after the desired capacity was raised."""
_INTERVAL = 0.5


def scaling_group(cluster: Cluster, name: str) -> Json:
    """Return an auto scaling group as DescribeAutoScalingGroups reports it. Raises DeployError and AWS_ERRORS."""
    find = partial(find_scaling_group, as_target(cluster.target).client("autoscaling"), name)
    group = retry_transient(f"the description of {name}", find, deadline=Deadline.after(LAUNCH_SECONDS))
    if group is None:
        raise DeployError(f"the auto scaling group {name} no longer exists")
    return group


def group_with(cluster: Cluster, host: Host) -> Json:
    """Return the auto scaling group that has a host; empty if none has. Raises AWS_ERRORS."""
    groups = scaling_groups(as_target(cluster.target).client("autoscaling"), cluster.run_id)
    return next((group for group in groups if host.instance_id in members(group)), {})


def members(group: Json) -> dict[str, str]:
    """Return the lifecycle state of each instance that counts for a group's desired capacity, by its id."""
    states = {one["InstanceId"]: one["LifecycleState"] for one in group["Instances"]}
    return {name: state for name, state in states.items() if state.startswith(("Pending", "InService"))}


def update(cluster: Cluster, name: str, **settings: Any) -> None:
    """Change settings of a group (UpdateAutoScalingGroup). Raises AWS_ERRORS."""
    call = as_target(cluster.target).client("autoscaling").update_auto_scaling_group
    change = partial(call, AutoScalingGroupName=name, **settings)
    retry_transient(f"the update of {name}", change, deadline=Deadline.after(LAUNCH_SECONDS))


def scale_in(cluster: Cluster, instance_id: str) -> None:
    """Terminate a member of a group without a replacement (TerminateInstanceInAutoScalingGroup). Raises AWS_ERRORS.

    AWS refuses that until the member is launched. No other error is retried: a second call would lower the desired
    capacity again.
    """
    call = as_target(cluster.target).client("autoscaling").terminate_instance_in_auto_scaling_group
    terminate = partial(call, InstanceId=instance_id, ShouldDecrementDesiredCapacity=True)
    deadline = Deadline.after(TERMINATION_SECONDS)
    probe = as_probe(terminate, deadline, lambda error: code_of(error) == "ScalingActivityInProgress")
    wait_until(f"the launch of {instance_id}", probe, deadline=deadline, interval=_INTERVAL)


def await_termination(cluster: Cluster, name: str, ids: Collection[str]) -> None:
    """Wait until members that were scaled in are terminated, and refresh `cluster`. Raises WaitTimeout.

    An instance that a lifecycle hook holds for HOOK_SECONDS is terminated by EC2's API.
    """
    ec2, held = as_target(cluster.target).client("ec2"), dict[str, Deadline]()

    def probe() -> Ok[None] | Pending:
        found = find_instances(ec2, {"instance-id": list(ids)})
        left = {one: state for one, facts in found.items() if (state := facts["State"]["Name"]) != "terminated"}
        if not left:
            return Ok(None)
        for member in scaling_group(cluster, name)["Instances"]:
            one = member["InstanceId"]
            waits = left.get(one) == "running" and member["LifecycleState"] == "Terminating:Wait"
            if waits and held.setdefault(one, Deadline.after(HOOK_SECONDS)).passed:
                logger.warning("no lifecycle hook of %s released %s within %.0f s", name, one, HOOK_SECONDS)
                ec2.terminate_instances(InstanceIds=[one])
        return Pending(", ".join(f"{one} is {state}" for one, state in left.items()))

    deadline = Deadline.after(TERMINATION_SECONDS)
    wait_until("the termination", lambda: probe_aws(probe), deadline=deadline, where=name, interval=_INTERVAL)
    cluster.refresh()


def await_launch(cluster: Cluster, group: str) -> bool:
    """Wait until a group has begun all its launches, and return whether it has: one may fail, or never come."""
    autoscaling = as_target(cluster.target).client("autoscaling")

    def launched() -> Ok[bool] | Pending:
        facts = scaling_group(cluster, group)
        if len(members(facts)) >= facts["DesiredCapacity"]:
            return Ok(True)
        last = autoscaling.describe_scaling_activities(AutoScalingGroupName=group, MaxRecords=1)["Activities"]
        return Ok(False) if last and last[0]["StatusCode"] in ("Failed", "Cancelled") else Pending("too few members")

    with suppress(WaitTimeout):
        return wait_until("the last launch", launched, deadline=Deadline.after(LAUNCH_SECONDS), interval=_INTERVAL)
    return False


@undoes("restore group zones", UndoOrder.INSTANCE, ssh=False)
def restore_zones(cluster: Cluster, hosts: Sequence[Host], *, group: str, zones: Json) -> None:
    """Give a group its subnets or availability zones back."""
    update(cluster, group, **zones)


@undoes("restore group size", UndoOrder.INSTANCE, ssh=False)
def restore_size(
    cluster: Cluster, hosts: Sequence[Host], *, group: str, desired: int, largest: int, known: Sequence[str]
) -> None:
    """Return a group to its desired capacity and maximum size. Its surplus is taken from the members not `known`.

    A lower desired capacity alone would let the group choose, and it prefers the old hosts, which hold the quorum.
    """
    await_launch(cluster, group)
    facts = scaling_group(cluster, group)
    present = members(facts)
    # AWS lowers the desired capacity at once, and may still list a terminated member as in service.
    extra = min(len(present), facts["DesiredCapacity"]) - desired
    surplus = [one for one in present if one not in known][: max(0, extra)]
    for instance_id in surplus:
        scale_in(cluster, instance_id)
    update(cluster, group, DesiredCapacity=desired, MaxSize=largest)
    if surplus:
        await_termination(cluster, group, surplus)


@undoes("restore launch template", UndoOrder.INSTANCE, ssh=False)
def restore_source(cluster: Cluster, hosts: Sequence[Host], *, group: str, source: Json, copy: str) -> None:
    """Let a group launch from its former launch template or configuration again, and delete the `copy` of that."""
    update(cluster, group, **source)
    ec2 = as_target(cluster.target).client("ec2")
    unless_missing(partial(ec2.delete_launch_template, LaunchTemplateName=copy))


def runtime_tag(group: str) -> dict[str, Any]:
    """Return the tag by which a group launches virtual machines."""
    place = {"ResourceId": group, "ResourceType": "auto-scaling-group"}
    return {**place, "Key": RUNTIME_TAG, "Value": QEMU, "PropagateAtLaunch": True}


@undoes("launch containers", UndoOrder.INSTANCE, ssh=False)
def launch_containers(cluster: Cluster, hosts: Sequence[Host], *, group: str) -> None:
    """Remove that tag from a group."""
    as_target(cluster.target).client("autoscaling").delete_tags(Tags=[runtime_tag(group)])
