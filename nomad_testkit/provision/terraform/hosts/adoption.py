"""Find the hosts that Terraform created, and add the run's tags to them."""

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any

from nomad_testkit.errors import BrokenError, DeployError, WaitTimeout
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.hosts.groups import Group, groups_in
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG, tag_list
from nomad_testkit.targets.aws.capacity import capacity_of
from nomad_testkit.targets.aws.errors import (
    AWS_ERRORS,
    CHANGING,
    aws_errors_as,
    code_of,
    describe_error,
    is_not_found,
    probe_aws,
)
from nomad_testkit.targets.aws.scaling_groups import all_scaling_groups, find_scaling_group
from nomad_testkit.targets.base import Target, find_instances, group_of
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

INTERVAL = 1.0
"""Seconds between two polls of a group that is still growing."""
_CLOCK_SKEW = timedelta(minutes=5)
_VISIBLE_SECONDS = 300.0
"""How long AWS may take to show a new resource or tag to every call."""


def find_groups(example: TerraformExample, state: State) -> list[Group]:
    """List the groups that the outputs name, then the others in the state. Raise DeployError if there is none."""
    hinted, outputs = [], state.outputs
    for hint in dict.fromkeys(example.group_outputs.values()):
        if any(outputs.get(name) in (None, "") for name in hint.needed):
            continue
        if hint.asg_name:
            hinted.append(Group(hint.group, asg_name=str(outputs[hint.asg_name]), output=hint.asg_name))
        else:
            tag = (str(outputs[hint.tag_key]), str(outputs[hint.tag_value]))
            hinted.append(Group(hint.group, tag=tag, size=int(outputs[hint.num])))
    # Two outputs may name the same hosts, which can have only one name.
    hinted = list({group.asg_name or group.tag: group for group in reversed(hinted)}.values())[::-1]
    if groups := [*hinted, *groups_in(state, besides=hinted)]:
        return groups
    types = ", ".join(sorted({resource.type for resource in state.resources})) or "no resource"
    shown = ", ".join(f"{key}={json.dumps(value)[:60]}" for key, value in state.public_outputs.items()) or "none"
    raise DeployError(
        f"{example.folder}: found no hosts; its state has {types}; its outputs: {shown}; expected an aws_instance or "
        "an aws_autoscaling_group, or the outputs asg_name_servers and asg_name_clients"
    )


def nameable_hosts(example: TerraformExample, target: Target) -> set[str]:
    """Return the names of the auto scaling groups and the ids of the instances that outputs could lead to now."""
    hints, found = example.group_outputs.values(), set[str]()
    with aws_errors_as(DeployError, "the hosts that exist before the apply could not be listed"):
        if any(hint.asg_name for hint in hints):
            found.update(group["AutoScalingGroupName"] for group in all_scaling_groups(target.client("autoscaling")))
        if not all(hint.asg_name for hint in hints):
            found.update(find_instances(target.client("ec2"), {"instance-state-name": ["pending", "running"]}))
    return found


def refuse_older(
    groups: Iterable[Group], state: State, target: Target, since: datetime, before: Collection[str] = ()
) -> None:
    """Raise DeployError if outputs name hosts that existed before the apply: the teardown would destroy them.

    `before` are the `nameable_hosts` of that time; the clocks alone cannot tell those of the last minutes.
    """
    own = {resource.values.get("name") for resource in state.of_type("aws_autoscaling_group")}
    with aws_errors_as(DeployError, "the hosts that the outputs name could not be found"):
        for group in groups:
            if group.tag:
                found = _bearers(target.client("ec2"), *group.tag)
                kind, made = "instance", {name: facts["LaunchTime"] for name, facts in found.items()}
            elif group.output and group.asg_name not in own:
                kind, made = "auto scaling group", {group.asg_name: _described(target, group)["CreatedTime"]}
            else:
                continue
            for name in (name for name, moment in made.items() if name in before or moment < since - _CLOCK_SKEW):
                what = f"the {kind} {name}"
                raise DeployError(
                    f"the outputs of the group {group.name} lead to {what}, which is older than this run; expected "
                    "hosts that the configuration creates. For an existing cluster, use `nomad-testkit connect`"
                )


def adopt(
    groups: Iterable[Group], *, run_id: str, target: Target, tags: Mapping[str, str], deadline: Deadline
) -> dict[str, int]:
    """Tag the hosts of each group, and its auto scaling group, with the run's tags; return the hosts by group.

    An auto scaling group propagates the tags to hosts that it launches later. Raise DeployError if a group does not
    exist, if its hosts do not appear, or if AWS refuses a call.
    """
    return {one.name: _adopt(one, {**tags, RUN_TAG: run_id, GROUP_TAG: one.name}, target, deadline) for one in groups}


def await_tags(groups: Iterable[Group], *, run_id: str, target: Target, deadline: Deadline) -> None:
    """Wait until a search by the run's tag finds the adopted hosts in their groups; EC2 shows new tags with a delay.

    Raise BrokenError and WaitTimeout.
    """
    ec2, groups = target.client("ec2"), list(groups)

    def probe() -> Ok[None] | Pending:
        names: dict[str, set[str]] = {}
        for group in groups:
            members = _members(_described(target, group)) if group.asg_name else ()
            bearers = _bearers(ec2, *group.tag) if group.tag else ()
            for instance_id in (*members, *bearers, *group.instance_ids):
                names.setdefault(instance_id, set()).add(group.name)
        found = find_instances(ec2, {f"tag:{RUN_TAG}": [run_id]})
        missing = [one for one in names if group_of(found.get(one, {})) not in names[one]]
        return Pending(f"not on {', '.join(missing)}") if missing else Ok(None)

    wait_until(
        "the run's tags", lambda: _probe_new(probe), deadline=deadline.child(_VISIBLE_SECONDS), interval=INTERVAL
    )


def _adopt(group: Group, tags: Mapping[str, str], target: Target, deadline: Deadline) -> int:
    ec2, tagged, visible = target.client("ec2"), set[str](), deadline.child(_VISIBLE_SECONDS)

    def tag(instances: Iterable[str]) -> None:
        if new := [instance for instance in instances if instance not in tagged]:
            ec2.create_tags(Resources=new, Tags=tag_list(tags))
            tagged.update(new)

    def tag_group() -> Ok[None]:
        _described(target, group)
        marks = {"ResourceId": group.asg_name, "ResourceType": "auto-scaling-group", "PropagateAtLaunch": True}
        target.client("autoscaling").create_or_update_tags(Tags=[{**marks, **tag} for tag in tag_list(tags)])
        return Ok(None)

    def probe() -> Ok[int] | Pending:
        if group.asg_name:
            facts = _described(target, group)
            members, wanted = _members(facts), int(facts["DesiredCapacity"])
            tag(members)
            present = capacity_of(members.values())
            # Hosts beyond the desired capacity are about to be terminated.
            return Ok(min(len(members), wanted)) if present >= wanted else Pending(f"{present} of {wanted}")
        instances = _bearers(ec2, *group.tag) if group.tag else group.instance_ids
        tag(instances)
        wanted = group.size if group.tag else len(instances)
        return Ok(wanted) if len(instances) >= wanted else Pending(f"{len(instances)} of {wanted}")

    def wait[T](what: str, look: Callable[[], Ok[T] | Pending], until: Deadline, advice: str = "") -> T:
        try:
            return wait_until(what, lambda: _probe_new(look), deadline=until, interval=INTERVAL)
        except (WaitTimeout, BrokenError) as error:
            raise DeployError(f"{error}{advice}") from error

    if group.asg_name:
        where = f"auto scaling group {group.asg_name}"
        # Tag the group first, so that it launches tagged hosts from now on.
        wait(f"the tags of the {where}", tag_group, visible)
    elif group.tag:
        where = "tag {} = {}".format(*group.tag)
    else:
        return wait(f"the tags of the group {group.name}", probe, visible)
    return wait(f"the hosts of the {where}", probe, deadline, "; see the scaling activities of the group")


class _NoSuchGroup(DeployError):
    """AWS does not list an auto scaling group, or not yet."""


def _probe_new[T](probe: Callable[[], Ok[T] | Pending]) -> Ok[T] | Pending | Broken:
    """Call a probe of resources that were just created, which AWS may not know yet (eventual consistency)."""

    def patient() -> Ok[T] | Pending:
        try:
            return probe()
        except _NoSuchGroup as error:
            return Pending(str(error))
        except AWS_ERRORS as error:
            if is_not_found(error) or code_of(error) in CHANGING:
                return Pending(describe_error(error))
            raise

    return probe_aws(patient)


def _described(target: Target, group: Group) -> Mapping[str, Any]:
    """Return the facts of an auto scaling group."""
    autoscaling = target.client("autoscaling")
    if facts := find_scaling_group(autoscaling, group.asg_name):
        return facts
    there = sorted(one["AutoScalingGroupName"] for one in all_scaling_groups(autoscaling))
    source = f"the output {group.output} is" if group.output else "the state has"
    raise _NoSuchGroup(
        f"{source} {group.asg_name!r}, which is no auto scaling group in {target.region}; "
        f"expected one of: {', '.join(there[:10]) or 'none exists'}"
    )


def _members(facts: Mapping[str, Any]) -> dict[str, Any]:
    leaving = ("Terminating", "Terminated")
    return {host["InstanceId"]: host for host in facts["Instances"] if not host["LifecycleState"].startswith(leaving)}


def _bearers(ec2: Any, key: str, value: str) -> Mapping[str, Any]:
    filters = {f"tag:{key}": [value], "instance-state-name": ["pending", "running"]}
    return find_instances(ec2, filters)
