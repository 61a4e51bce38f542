"""Launch one more client like an existing one, as a virtual machine, and remove it again."""

import base64
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.ec2.machines.spec import QEMU, RUNTIME_TAG
from nomad_testkit.errors import DeployError
from nomad_testkit.faults import instances
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.faults.scaling import (
    await_launch,
    group_with,
    launch_containers,
    members,
    restore_size,
    runtime_tag,
    scaling_group,
    update,
)
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import as_target, find_instances
from nomad_testkit.wait import repeating

_WOULD_END_IT = ["HealthCheck", "ReplaceUnhealthy", "AZRebalance", "AlarmNotification", "ScheduledActions"]
"""The processes of a group that could terminate a host which is slow to boot."""
_HEARTBEAT_SECONDS = 10.0
"""A hook waits at least 30 s."""
_METADATA_OPTIONS = ("HttpTokens", "HttpPutResponseHopLimit", "HttpEndpoint", "InstanceMetadataTags")


def virtual_twin(cluster: Cluster, model: Host) -> AbstractContextManager[str]:
    """Yield the id of a virtual machine with a client's AMI, type and user data. Raises DeployError and AWS_ERRORS."""
    if group := group_with(cluster, model):
        return _from_group(cluster, group)
    return _from_instance(cluster, model)


@contextmanager
def _from_group(cluster: Cluster, group: Mapping[str, Any]) -> Iterator[str]:
    """Let the client's own group launch it, so that its user data finds the group's tags and lifecycle hooks."""
    name, desired, largest = group["AutoScalingGroupName"], group["DesiredCapacity"], group["MaxSize"]
    known = list(members(group))
    with Repairs() as repairs:
        instances.suspend(cluster, name, _WOULD_END_IT, repairs)
        sizes = {"desired": desired, "largest": largest}
        repairs.plan(f"restore the size of {name}", restore_size, cluster, [], group=name, known=known, **sizes)
        with Repairs() as tagging:
            tagging.plan(f"let {name} launch containers again", launch_containers, cluster, [], group=name)
            as_target(cluster.target).client("autoscaling").create_or_update_tags(Tags=[runtime_tag(name)])
            update(cluster, name, DesiredCapacity=desired + 1, MaxSize=max(largest, desired + 1))
            await_launch(cluster, name)
        new = [one for one in members(scaling_group(cluster, name)) if one not in known]
        if not new:
            raise DeployError(f"{name} has launched no further host; see its scaling activities")
        try:
            with _heartbeats(cluster, name, new[0]):
                yield new[0]
        finally:
            _cut_power(cluster, new[0])


def _heartbeats(cluster: Cluster, group: str, instance_id: str) -> AbstractContextManager[None]:
    """Keep a group's lifecycle hooks from abandoning a host that is slower than on EC2."""
    autoscaling = as_target(cluster.target).client("autoscaling")
    hooks = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=group)["LifecycleHooks"]
    names = [hook["LifecycleHookName"] for hook in hooks if hook["LifecycleTransition"].endswith("LAUNCHING")]

    def beat() -> None:
        for name in names:
            with suppress(*AWS_ERRORS):  # the host has completed the action
                autoscaling.record_lifecycle_action_heartbeat(
                    AutoScalingGroupName=group, LifecycleHookName=name, InstanceId=instance_id
                )

    return repeating(beat, _HEARTBEAT_SECONDS, "lifecycle heartbeats")


def _cut_power(cluster: Cluster, instance_id: str) -> None:
    """Spare a host that may hang its shutdown, which would take four minutes."""
    with suppress(*AWS_ERRORS):  # it has ended
        as_target(cluster.target).client("ec2").stop_instances(InstanceIds=[instance_id], Force=True)


@contextmanager
def _from_instance(cluster: Cluster, model: Host) -> Iterator[str]:
    """Launch a copy of an instance. That is stopped meanwhile, since its user data may give both the same name."""
    ec2 = as_target(cluster.target).client("ec2")
    request = _copy_of(ec2, model.instance_id)
    with instances.stop(cluster, [model], replaced=False), Repairs() as repairs:
        repairs.plan("terminate the virtual machine", instances.terminate_virtual_machines, cluster, [])
        yield ec2.run_instances(MinCount=1, MaxCount=1, **request)["Instances"][0]["InstanceId"]


def _copy_of(ec2: Any, instance_id: str) -> dict[str, Any]:
    """Return the parameters of RunInstances for a copy of an instance, with empty volumes in the place of its own."""
    facts = find_instances(ec2, ids=[instance_id])[instance_id]
    tags = [tag for tag in facts.get("Tags", ()) if not tag["Key"].startswith("aws:")]
    volumes = ec2.describe_volumes(Filters=[{"Name": "attachment.instance-id", "Values": [instance_id]}])["Volumes"]
    interface = {
        "DeviceIndex": 0,
        "SubnetId": facts["SubnetId"],
        "Groups": [group["GroupId"] for group in facts["SecurityGroups"]],
        "AssociatePublicIpAddress": "PublicIpAddress" in facts,
    }
    request = {
        "ImageId": facts["ImageId"],
        "InstanceType": facts["InstanceType"],
        "NetworkInterfaces": [interface],
        "MetadataOptions": {key: value for key, value in facts["MetadataOptions"].items() if key in _METADATA_OPTIONS},
        "TagSpecifications": [{"ResourceType": "instance", "Tags": [*tags, {"Key": RUNTIME_TAG, "Value": QEMU}]}],
        "BlockDeviceMappings": [
            {"DeviceName": one["Attachments"][0]["Device"], "Ebs": {"VolumeSize": one["Size"]}} for one in volumes
        ],
    }
    user_data = ec2.describe_instance_attribute(InstanceId=instance_id, Attribute="userData").get("UserData", {})
    if user_data.get("Value"):
        request["UserData"] = base64.b64decode(user_data["Value"])  # boto3 encodes it again
    if facts.get("KeyName"):
        request["KeyName"] = facts["KeyName"]
    if profile := facts.get("IamInstanceProfile"):
        request["IamInstanceProfile"] = {"Arn": profile["Arn"]}
    return request
