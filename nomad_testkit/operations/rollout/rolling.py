"""Replace the hosts of a running cluster by hosts of another AMI.

Each group gets a copy of its launch template or launch configuration. The original may belong to Terraform, and other
groups may launch its latest version; the copy has the run's tags, so the teardown deletes it.
"""

import secrets
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from copy import deepcopy
from dataclasses import replace
from functools import partial
from typing import Any

from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import DeployError, Lacking, TestkitError, UsageError, did_you_mean
from nomad_testkit.faults.arguments import boolean, integer, number
from nomad_testkit.faults.instances import suspend
from nomad_testkit.faults.repairs import Repairs, describe_failure
from nomad_testkit.faults.scaling import LAUNCH_SECONDS, Json, members, restore_source, update
from nomad_testkit.modules.steps import given
from nomad_testkit.operations.health import WITHIN, server_checks
from nomad_testkit.operations.joining import HostsJoined
from nomad_testkit.operations.rollout.replacement import Replacer, in_order
from nomad_testkit.runs.tags import EXPIRES_TAG, GROUP_TAG, RUN_TAG, tag_specification
from nomad_testkit.targets import remedy_for_ami
from nomad_testkit.targets.aws.capacity import require_unweighted
from nomad_testkit.targets.aws.errors import AWS_ERRORS, INTERVAL, as_probe, aws_errors_as, describe_error
from nomad_testkit.targets.aws.scaling_groups import (
    LATEST,
    launch_settings,
    outdated_settings,
    scaling_groups,
    template_of,
)
from nomad_testkit.targets.base import as_target, find_image, group_of
from nomad_testkit.wait import Deadline, wait_until

INTERFERING = ("AZRebalance", "AlarmNotification", "ScheduledActions")
"""The processes by which a group would terminate hosts that nobody has drained."""
_SAME = ("InstanceType", "KeyName", "UserData", "KernelId", "RamdiskId", "EbsOptimized", "MetadataOptions")
"""The settings that launch configurations and launch templates name alike."""


@changes_hosts
def roll(
    cluster: Cluster,
    *,
    ami: str,
    batch: int = 1,
    drain: bool = True,
    groups: Collection[str] | None = None,
    within: float = WITHIN,
    between: Callable[[Host], None] | None = None,
) -> list[Host]:
    """Replace every host that runs another AMI than `ami`, and return the replaced hosts in their order.

    Servers come first, Consul's before Nomad's, one at a time and the leader last. Each is terminated once autopilot
    considers its successor a healthy voter. Clients follow, `batch` of a group at a time: their successors are ready
    and run the system jobs before they leave their load balancers and are drained. Each successor is launched in its
    predecessor's subnet. Without `drain` clients are left to their own lifecycle hooks and `drain_on_shutdown`.
    `groups` limits the rollout to some groups of the example. `within` is the time in seconds for each wait, and the
    deadline of each drain. `between` is called with each host that has been replaced.

    If a step fails, the group returns to its former AMI, and DeployError names the cause. Groups that were complete
    keep the new one. After an interrupt the group has its former size and launch template; another call continues.

    Before it changes anything it raises UsageError, such as for an unknown AMI, hosts without an auto scaling group or
    a connected cluster, and CheckFailed for a cluster that is not healthy.

    >>> roll(cluster, ami="ami-0abc", batch=2)  # doctest: +SKIP
    """
    batch = integer("batch", batch, least=1)
    drain, within = boolean("drain", drain), number("within", within, least=1, unit="s")
    replacer = Replacer(cluster, drain, within, between or _ignore)
    cluster.needs("ec2")
    with aws_errors_as(DeployError, "nothing was replaced"):
        image = require_image(cluster.target, ami)
        cluster.refresh()
        names = [name for name in _chosen(cluster, groups) if _outdated(cluster, [name], ami)]
        scaling = _scaling_groups(cluster, names)
        data = {name: _new_data(cluster, name, scaling[name], image) for name in names}
    _require_rollable(cluster, names)
    cluster.require(*server_checks(cluster), HostsJoined(tuple(cluster.hosts)), within=within)
    replaced: list[Host] = []
    try:
        for stage in stages(cluster, names):
            own = {name: scaling[name] for name in stage}
            replaced += _roll_stage(replacer, own, data, ami=ami, batch=batch)
    finally:
        if cluster.save is not None:
            cluster.save(cluster)
    return replaced


def renew(cluster: Cluster, hosts: Collection[Host], *, within: float = WITHIN) -> list[Host]:
    """Replace some hosts as `roll` does, by the hosts that their groups launch by themselves.

    This completes a `reapply`: the new hosts get its AMIs and its user data. There is no rollback, since the earlier
    configuration is gone. A group that is stuck on an outdated version of its launch template is moved to the newest,
    so the caller has to judge that first. Raise as `roll`.
    """
    replacer = Replacer(cluster, True, within, _ignore)
    cluster.needs("ec2")
    replaced: list[Host] = []
    try:
        cluster.refresh()
        old = {host.instance_id for host in hosts}
        left = [host for host in cluster.hosts if host.instance_id in old]
        names = list(dict.fromkeys(host.instance.group for host in left))
        scaling = _scaling_groups(cluster, names)
        _require_rollable(cluster, names)
        cluster.require(*server_checks(cluster), HostsJoined(tuple(cluster.hosts)), within=within)
        for stage in stages(cluster, names):
            own = {name: scaling[name] for name in stage}
            with Repairs() as repairs:
                for group in own.values():
                    suspend(cluster, group["AutoScalingGroupName"], INTERFERING, repairs)
                    if (template := template_of(group)) and outdated_settings(as_target(cluster.target).client, group):
                        latest = source_of(group, {**template, "Version": LATEST})
                        update(cluster, group["AutoScalingGroupName"], **latest)
                replaced += _replace_all(replacer, own, [host for host in left if host.instance.group in own], 1)
    except AWS_ERRORS as error:
        raise DeployError(f"the rollout stopped: {describe_error(error)}") from error
    finally:
        if cluster.save is not None:
            cluster.save(cluster)
    return replaced


def ungrouped(cluster: Cluster, hosts: Collection[Host]) -> list[Host]:
    """List those of some hosts that no auto scaling group would replace. Raise AWS_ERRORS."""
    groups = scaling_groups(as_target(cluster.target).client("autoscaling"), cluster.run_id)
    grouped = {instance_id for group in groups for instance_id in members(group)}
    return [host for host in hosts if host.instance_id not in grouped]


def stages(cluster: Cluster, names: Sequence[str]) -> list[list[str]]:
    """Order groups for a rollout. The groups of one set of servers, such as one in each zone, are rolled together."""
    nomad = [name for name in names if name in cluster.roles.nomad_servers]
    consul = [name for name in names if name in cluster.roles.consul_servers and name not in nomad]
    return [stage for stage in (consul, nomad) if stage] + [[name] for name in names if name not in consul + nomad]


def require_image(target: Any, ami: str) -> Json:
    """Return an AMI as DescribeImages reports it. Raises UsageError unless it is available, and AWS_ERRORS."""
    if not isinstance(ami, str) or not ami.startswith("ami-"):
        raise UsageError(f"ami: expected an id such as ami-0123456789abcdef0, found {ami!r}")
    if (image := find_image(target.client("ec2"), ami)) is None:
        raise UsageError(
            f"found no AMI {ami} in {target.region}, expected one of that region{remedy_for_ami(target, ami)}"
        )
    if image.get("State", "available") != "available":
        raise UsageError(f"expected an AMI that is available, found {ami}, which is {image['State']}")
    return image


def _ignore(host: Host) -> None:
    """Do nothing between two hosts."""


def _chosen(cluster: Cluster, groups: Collection[str] | None) -> list[str]:
    if groups is None:
        return list(cluster.sizes)
    if isinstance(groups, str) or not groups:
        raise UsageError(f"groups: expected a list with some of {', '.join(cluster.sizes)}, found {groups!r}")
    for name in (name for name in groups if name not in cluster.sizes):
        known = ", ".join(cluster.sizes)
        raise UsageError(f"there is no group {name!r}; expected one of {known}{did_you_mean(name, cluster.sizes)}")
    return list(dict.fromkeys(groups))


def _outdated(cluster: Cluster, names: Collection[str], ami: str) -> list[Host]:
    return [host for host in cluster.in_groups(*names) if host.instance.image_id != ami]


def _scaling_groups(cluster: Cluster, names: Sequence[str]) -> dict[str, Json]:
    """Return the auto scaling groups of some groups of hosts. Raises UsageError if one cannot replace its hosts."""
    found = {
        group_of(group): group
        for group in scaling_groups(as_target(cluster.target).client("autoscaling"), cluster.run_id)
    }
    for name in names:
        group, hosts = found.get(name, {"Instances": ()}), cluster.in_groups(name)
        if alone := [str(host) for host in hosts if host.instance_id not in members(group)]:
            raise Lacking(
                f"expected hosts that an auto scaling group replaces, found {', '.join(alone)} in none; leave out "
                f"{name} with `groups`, or replace them with Terraform (`reapply`)"
            )
        title = group["AutoScalingGroupName"]
        if stopped := {one["ProcessName"] for one in group.get("SuspendedProcesses", ())} & {"Launch", "Terminate"}:
            raise UsageError(f"{title} has suspended {' and '.join(sorted(stopped))}; resume that for a rollout")
        require_unweighted(group)
        if group["DesiredCapacity"] != len(hosts):
            raise UsageError(
                f"{title} has {len(hosts)} running hosts and the desired capacity {group['DesiredCapacity']}; expected "
                "the same number: wait until it has finished scaling"
            )
    return found


def _new_data(cluster: Cluster, name: str, group: Json, image: Json) -> dict[str, Any]:
    """Return the launch template for a group's new hosts. Raises UsageError if they cannot run the AMI."""
    # The old AMI may have been deregistered.
    old = find_image(as_target(cluster.target).client("ec2"), cluster.in_groups(name)[0].instance.image_id) or image
    if old.get("Architecture") != image.get("Architecture"):
        raise UsageError(
            f"{image['ImageId']} is for {image.get('Architecture')}; expected {old.get('Architecture')}, the "
            f"architecture of {name}"
        )
    return with_image(launch_data(cluster, group), image, old.get("RootDeviceName", ""))


def _require_rollable(cluster: Cluster, names: Sequence[str]) -> None:
    for agent in cluster.agents:
        servers = servers_of(cluster, agent)
        if len(servers) == 1 and servers[0].instance.group in names:
            raise UsageError(
                f"expected two or more {agent.title()} servers, found only {servers[0]}, whose successor would start a "
                f"cluster of its own; deploy three, or leave out {servers[0].instance.group} with `groups`"
            )
    if names and cluster.secrets is not None and not cluster.secrets.can_equip_hosts:
        raise UsageError(
            f"new hosts of {cluster.run_id} need certificates, which only the process that deployed it can issue; "
            "deploy the cluster in the test instead of attaching to it"
        )


def _roll_stage(
    replacer: Replacer, scaling: Mapping[str, Json], data: Mapping[str, Json], *, ami: str, batch: int
) -> list[Host]:
    """Roll some groups, or else return them to their former AMI and raise DeployError."""
    cluster = replacer.cluster
    before = list(cluster.in_groups(*scaling))
    with Repairs() as repairs:
        try:
            with ExitStack() as templates:
                for name, group in scaling.items():
                    suspend(cluster, group["AutoScalingGroupName"], INTERFERING, repairs)
                    templates.enter_context(launching(cluster, group, data[name]))
                return _replace_all(replacer, scaling, _outdated(cluster, scaling, ami), batch)
        except (TestkitError, *AWS_ERRORS) as error:
            cause, _, details = describe_failure(error).partition("\n")
            outcome = _roll_back(replace(replacer, between=_ignore), scaling, before, batch)
            lines = [f"the rollout of {ami} stopped at {', '.join(scaling)}: {cause}", details, outcome]
            raise DeployError("\n".join(filter(None, [*lines, *getattr(error, "__notes__", ())]))) from None


def _replace_all(replacer: Replacer, scaling: Mapping[str, Json], hosts: Sequence[Host], batch: int) -> list[Host]:
    cluster, replaced = replacer.cluster, list[Host]()
    while left := [host for host in hosts if host in cluster.hosts]:
        first = in_order(cluster, left)[0]
        name = first.instance.group
        candidates = [host for host in left if host.instance.group == name]
        count = 1 if first in (*cluster.consul_servers, *cluster.nomad_servers) else min(batch, len(candidates))
        replaced += replacer.replace(scaling[name]["AutoScalingGroupName"], candidates, count)
    return replaced


def _roll_back(replacer: Replacer, scaling: Mapping[str, Json], before: Sequence[Host], batch: int) -> str:
    """Replace the hosts that a failed stage has launched, and describe the result."""
    cluster, names = replacer.cluster, ", ".join(scaling)
    try:
        replacer.settle()
        _replace_all(replacer, scaling, [host for host in cluster.in_groups(*scaling) if host not in before], batch)
    except (TestkitError, *AWS_ERRORS) as error:
        return f"then the rollback of {names} failed: {describe_failure(error)}"
    images = {name: sorted({host.instance.image_id for host in cluster.in_groups(name)}) for name in cluster.sizes}
    running = ", ".join(f"{name} run {' and '.join(ids)}" for name, ids in images.items() if ids)
    return f"rolled back {names}, and all servers are healthy voters: {running}"


def launch_data(cluster: Cluster, group: Json) -> dict[str, Any]:
    """Return what a group launches, as the data of a launch template. Raises UsageError and AWS_ERRORS."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    if any("LaunchTemplateSpecification" in override for override in mixed.get("Overrides", ())):
        raise UsageError(
            f"{group['AutoScalingGroupName']} has launch templates for single instance types; expected one for the "
            "group, since a rollout has one AMI"
        )
    settings = launch_settings(as_target(cluster.target).client, group)
    return settings if template_of(group) else as_template(settings)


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
    change = partial(update, cluster, name, **source)
    probe = as_probe(change, deadline, lambda error: "The specified launch template" in describe_error(error))
    wait_until(f"the new launch template of {name}", probe, deadline=deadline, interval=INTERVAL)
