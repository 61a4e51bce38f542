"""Let each group of a cluster that is too small for a rollout launch one more host, and remove that again."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import replace

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import LaunchFailures
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import Lacking
from nomad_testkit.faults.instances import suspend
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.faults.scaling import Json, await_termination, members, restore_size, scale_in, scaling_group, update
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.rollout.new_hosts import await_new_hosts
from nomad_testkit.operations.rollout.rolling import INTERFERING
from nomad_testkit.results.result import Result
from nomad_testkit.scenarios.reboot.coming_back import not_tried
from nomad_testkit.scenarios.rollout.next_hosts import failure
from nomad_testkit.targets.aws.capacity import require_unweighted
from nomad_testkit.targets.aws.errors import AWS_ERRORS, probe_aws
from nomad_testkit.targets.aws.scaling_groups import can_launch, launch_settings, scaling_groups
from nomad_testkit.targets.base import as_target, group_of
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_EXCLUSIVE = ("NetworkInterfaceId", "PrivateIpAddress", "PrivateIpAddresses")


def try_extra_hosts(cluster: Cluster, suspended_before: Collection[str]) -> Iterator[Result]:
    """Yield a failure for each newly suspended group. Raise AWS_ERRORS, and TestkitError if a host fails.

    A client has to join. A server only has to be launched, and comes last: it may start a cluster of its own.
    """
    groups = {
        group_of(one): one for one in scaling_groups(as_target(cluster.target).client("autoscaling"), cluster.run_id)
    }
    servers = {*cluster.roles.nomad_servers, *cluster.roles.consul_servers}
    for name in sorted(groups.keys() & cluster.sizes.keys(), key=lambda name: (name in servers, name)):
        if "Launch" in _suspended(groups[name]) and name not in suspended_before:
            cause = "the group's process Launch is now suspended, so it cannot replace a host"
            yield replace(failure(cause, "Remove it from suspended_processes.", "has suspended Launch"), hosts=(name,))
        elif why := _obstacle(cluster, groups[name]):
            not_launched(cluster, f"the group {name} {why}")
        else:
            _launch(cluster, groups[name], must_join=name not in servers)


def not_launched(cluster: Cluster, why: str) -> None:
    """Report that a launch is not tested."""
    not_tried(cluster, "a new host after the upgrade", why)


def _suspended(group: Json) -> set[str]:
    return {one["ProcessName"] for one in group.get("SuspendedProcesses", ())}


def _obstacle(cluster: Cluster, group: Json) -> str:
    """Return why a group cannot have one more host for a while; empty if it can."""
    if stopped := _suspended(group) & {"Launch", "Terminate"}:
        return f"has suspended {' and '.join(sorted(stopped))}"
    if not members(group):
        return "has no hosts"
    try:
        require_unweighted(group)
    except Lacking:
        return "counts weights, not hosts"
    client = as_target(cluster.target).client
    if not can_launch(client, group):
        return "has no launch template"
    settings = launch_settings(client, group)
    if any(interface.get(key) for interface in settings.get("NetworkInterfaces", ()) for key in _EXCLUSIVE):
        return "gives its host a fixed address"
    return ""


def _launch(cluster: Cluster, group: Json, *, must_join: bool) -> None:
    name, desired, largest = group["AutoScalingGroupName"], group["DesiredCapacity"], group["MaxSize"]
    known = list(members(group))
    with step(cluster, f"launch 1 of {group_of(group)}"), Repairs() as repairs:
        suspend(cluster, name, INTERFERING, repairs)
        sizes = {"desired": desired, "largest": largest}
        repairs.plan(f"restore the size of {name}", restore_size, cluster, [], group=name, known=known, **sizes)
        update(cluster, name, DesiredCapacity=desired + 1, MaxSize=max(largest, desired + 1))
        if must_join:
            await_new_hosts(cluster, name, known, 1, drivers=(), within=WITHIN)
        else:
            _discard(cluster, name, _await_member(cluster, group))


def _discard(cluster: Cluster, group: str, instance_id: str) -> None:
    """Cut the power of a host that is still booting: its shutdown may wait for cloud-init for minutes."""
    scale_in(cluster, instance_id)
    with suppress(*AWS_ERRORS):  # with termination protection, only its group can terminate it
        as_target(cluster.target).client("ec2").terminate_instances(InstanceIds=[instance_id], SkipOsShutdown=True)
    await_termination(cluster, group, [instance_id])


def _await_member(cluster: Cluster, group: Json) -> str:
    """Wait for the id of a group's new member. AWS repeats a failed launch, such as in another zone."""
    name, deadline = group_of(group), Deadline.after(WITHIN)
    failures = LaunchFailures(as_target(cluster.target).client, cluster.run_id, deadline.clock)

    def probe() -> Ok[str] | Pending:
        if new := members(scaling_group(cluster, group["AutoScalingGroupName"])).keys() - members(group).keys():
            return Ok(min(new))
        return Pending(f"none is launched{failures.why([name])}")

    return wait_until(f"a new host of {name}", lambda: probe_aws(probe), deadline=deadline, interval=0.5)
