"""A host's metadata options, volumes, health checks and hooks.

Each fact is worded so that true, or a higher number, is more. Texts are choices, which may change.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.views.delta import Delta, unequal

Json = Mapping[str, Any]

PUBLIC = "a public address"
"""Having it is both a way in that others use, and an exposure."""


def instance_facts(instance: Json) -> Facts:
    """Return the facts in the description of an instance."""
    options = instance.get("MetadataOptions", {})
    return {
        "metadata endpoint": options.get("HttpEndpoint") != "disabled",
        "metadata hop limit": options.get("HttpPutResponseHopLimit", 1),
        "metadata only by IMDSv2": options.get("HttpTokens") == "required",
        "metadata with tags": options.get("InstanceMetadataTags") == "enabled",
        "detailed monitoring": instance.get("Monitoring", {}).get("State") in ("enabled", "pending"),
        PUBLIC: bool(instance.get("PublicIpAddress")),
    }


def volume_facts(ec2: Any, instance: Json) -> Facts:
    """Return the facts of an instance's volumes. Raise AWS_ERRORS."""
    facts: dict[str, Value] = {}
    for mapping in instance.get("BlockDeviceMappings", ()):
        (volume,) = ec2.describe_volumes(VolumeIds=[mapping["Ebs"]["VolumeId"]])["Volumes"]
        is_root = mapping["DeviceName"] == instance.get("RootDeviceName")
        name = "the root volume" if is_root else mapping["DeviceName"].replace("/xvd", "/sd")
        facts |= {
            f"size in GiB of {name}": volume["Size"],
            f"type of {name}": volume.get("VolumeType"),
            f"encryption of {name}": bool(volume.get("Encrypted")),
            f"retention after termination of {name}": not mapping["Ebs"].get("DeleteOnTermination"),
        }
        if volume.get("VolumeType") in ("gp3", "io1", "io2"):
            facts[f"IOPS of {name}"] = volume.get("Iops") or 3000
        if volume.get("VolumeType") == "gp3":
            facts[f"throughput in MiB/s of {name}"] = volume.get("Throughput") or 125
    return facts


def scaling_facts(autoscaling: Any, group: Json | None) -> Facts:
    """Return the health checks, hooks and processes of an auto scaling group. Raise AWS_ERRORS."""
    if group is None:
        return {}
    facts: dict[str, Value] = {
        f"health check by {kind}": True for kind in ("EC2", *(group.get("HealthCheckType") or "EC2").split(","))
    }
    facts["health check grace period in seconds"] = group.get("HealthCheckGracePeriod", 0)
    facts["protection from scale-in"] = bool(group.get("NewInstancesProtectedFromScaleIn"))
    suspended = {one["ProcessName"] for one in group.get("SuspendedProcesses", ())}
    for process in ("Launch", "Terminate", "HealthCheck", "ReplaceUnhealthy", "AddToLoadBalancer"):
        facts[f"the process {process}"] = process not in suspended
    hooks = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=group["AutoScalingGroupName"])["LifecycleHooks"]
    for moment in ("launching", "terminating"):
        if some := [hook for hook in hooks if hook["LifecycleTransition"].lower().endswith(moment)]:
            name = f"lifecycle hooks for {moment}"
            facts[f"number of {name}"] = len(some)
            facts[f"heartbeat timeout in seconds of {name}"] = max(hook.get("HeartbeatTimeout", 0) for hook in some)
            facts[f"notification by {name}"] = any(hook.get("NotificationTargetARN") for hook in some)
    return facts


def compare_equipment(old: Facts, new: Facts) -> Iterator[Delta]:
    """Yield the facts that differ; less than before is a loss."""
    for key, before, now in unequal(old, new):
        if not (before or now):
            continue
        is_less = isinstance(before, int) and (not isinstance(now, int) or now < before)
        yield Delta(key, before, now, is_less or key == PUBLIC)
