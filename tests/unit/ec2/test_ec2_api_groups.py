"""Auto Scaling groups: zones, lifecycle hooks, health checks, and the choice of instances to terminate."""

import base64
import json
import threading
from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from support.eventually import eventually
from support.labs.api_lab import AMI, Lab, refused

from nomad_testkit.ec2.api.lifecycle_hooks import LifecycleActions
from nomad_testkit.ec2.api.zone_balancing import spread, surplus
from nomad_testkit.errors import Ec2Error

TARGET_STATE = "meta-data/autoscaling/target-lifecycle-state"


def test_a_group_launches_from_its_template_and_balances_zones(lab: Lab) -> None:
    """tests/hosts/ec2/test_module_variables.py looks at further properties of a group's instances."""
    of_the_template = [{"Key": "from", "Value": "template"}, {"Key": "b", "Value": "1"}]
    template = lab.template(
        UserData=base64.b64encode(b"#!/bin/sh\nexit 0\n").decode(),
        MetadataOptions={"HttpTokens": "required", "HttpPutResponseHopLimit": 2, "InstanceMetadataTags": "enabled"},
        TagSpecifications=[{"ResourceType": "instance", "Tags": of_the_template}],
    )
    group = lab.group(template, 9, Tags=[{"Key": "b", "Value": "2", "PropagateAtLaunch": True}])
    assert group["DesiredCapacity"] == 9
    zones = Counter(each["AvailabilityZone"] for each in group["Instances"])
    assert zones == {lab.subnets[subnet]["AvailabilityZone"]: 3 for subnet in lab.three}
    assert {each["LifecycleState"] for each in group["Instances"]} == {"Pending"}
    for member in group["Instances"]:
        lab.api.running(member["InstanceId"])
        view, tags = lab.view(member["InstanceId"]), "meta-data/tags/instance"
        found = [lab.metadata(view.instance_id, f"{tags}/{key}") for key in ("from", "b", "aws:autoscaling:groupName")]
        assert found == ["template", "2", "group"]
        assert view.tree["user-data"] == b"#!/bin/sh\nexit 0\n"
        assert (view.token_required, view.hop_limit) == (True, 2)
    assert {each["LifecycleState"] for each in lab.members} == {"InService"}


def test_a_template_without_a_public_address_and_with_two_versions(lab: Lab) -> None:
    template = lab.template(NetworkInterfaces=[{"DeviceIndex": 0, "AssociatePublicIpAddress": False}])
    data = {"ImageId": AMI, "InstanceType": "t3.small", "UserData": base64.b64encode(b"second").decode()}
    lab.ec2.create_launch_template_version(LaunchTemplateId=template, LaunchTemplateData=data)
    specification = {"LaunchTemplateId": template, "Version": "$Latest"}
    (latest,) = lab.group(template, 1, LaunchTemplate=specification)["Instances"]
    assert lab.metadata(latest["InstanceId"], "user-data") == "second"
    assert lab.instance(latest["InstanceId"])["InstanceType"] == "t3.small"
    first = lab.run(template)
    assert "PublicIpAddress" not in first
    assert lab.metadata(first["InstanceId"], "user-data") is None


def test_suspended_processes_are_honoured(lab: Lab) -> None:
    group = lab.group(lab.template(), 3)
    lab.autoscaling.suspend_processes(AutoScalingGroupName="group", ScalingProcesses=["Launch", "Terminate"])
    lab.ec2.terminate_instances(InstanceIds=[group["Instances"][0]["InstanceId"]])
    lab.resize(1)
    shown = lab.described_group()
    assert (shown["DesiredCapacity"], len(shown["Instances"])) == (1, 2)
    lab.resize(3)
    lab.autoscaling.resume_processes(AutoScalingGroupName="group")
    assert len(lab.members) == 3


@pytest.mark.parametrize(
    ("policy", "kept"), [("Default", -1), ("OldestInstance", -1), ("NewestInstance", 0), ("OldestLaunchTemplate", -1)]
)
def test_termination_policies(lab: Lab, policy: str, kept: int) -> None:
    subnets = {"VPCZoneIdentifier": lab.three[0], "TerminationPolicies": [policy]}
    before = lab.group(lab.template(), 3, **subnets)["Instances"]
    lab.resize(1)
    (left,) = lab.members
    assert left["InstanceId"] == before[kept]["InstanceId"]


def booted(lab: Lab) -> None:
    """Let everything boot that is pending, and whatever this launches."""
    while waiting := [each["InstanceId"] for each in lab.members if each["LifecycleState"] == "Pending"]:
        for instance_id in waiting:
            lab.api.running(instance_id)


def test_activities_tell_launches_terminations_and_failures(lab: Lab) -> None:
    template = lab.template()
    lab.group(template, 1)
    booted(lab)
    (member,) = lab.members
    image = lab.ec2.describe_images()["Images"][0]["ImageId"]
    lab.machines.images.clear()
    lab.autoscaling.terminate_instance_in_auto_scaling_group(
        InstanceId=member["InstanceId"], ShouldDecrementDesiredCapacity=False
    )
    assert lab.state(member["InstanceId"]) == "shutting-down"  # although its replacement cannot be launched
    lab.api.terminated(member["InstanceId"], None)
    activities = lab.autoscaling.describe_scaling_activities(AutoScalingGroupName="group")["Activities"]
    assert [(each["StatusCode"], each["Description"].split()[0]) for each in activities] == [
        ("Failed", "Launching"),
        ("Successful", "Terminating"),
        ("Successful", "Launching"),
    ]
    assert image in activities[0]["StatusMessage"]


def test_a_mixed_policy_chooses_types_and_purchase_options(lab: Lab) -> None:
    """The policy survives a request that changes something else."""
    policy = {
        "LaunchTemplate": {
            "LaunchTemplateSpecification": {"LaunchTemplateId": lab.template(), "Version": "1"},
            "Overrides": [{"InstanceType": "m5.large"}, {"InstanceType": "c5.large"}],
        },
        "InstancesDistribution": {"OnDemandBaseCapacity": 1, "OnDemandPercentageAboveBaseCapacity": 0},
    }
    subnets = {"VPCZoneIdentifier": lab.three[0]}
    lab.autoscaling.create_auto_scaling_group(
        AutoScalingGroupName="group", MixedInstancesPolicy=policy, MinSize=2, MaxSize=4, **subnets
    )
    lab.autoscaling.update_auto_scaling_group(AutoScalingGroupName="group", MinSize=3)
    bought = [lab.instance(each["InstanceId"]) for each in lab.members]
    assert [(each["InstanceType"], each.get("InstanceLifecycle")) for each in bought] == [
        ("m5.large", None),
        ("m5.large", "spot"),
        ("c5.large", "spot"),
    ]


def test_a_launch_configuration_leaves_the_public_address_to_the_subnet(lab: Lab) -> None:
    launch = {"ImageId": AMI, "InstanceType": "t3.micro"}
    for name, public in (("subnet's", {}), ("private", {"AssociatePublicIpAddress": False})):
        lab.autoscaling.create_launch_configuration(LaunchConfigurationName=name, **launch, **public)
        lab.autoscaling.create_auto_scaling_group(
            AutoScalingGroupName=name,
            LaunchConfigurationName=name,
            MinSize=1,
            MaxSize=1,
            VPCZoneIdentifier=lab.three[0],
        )
        (group,) = lab.autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])["AutoScalingGroups"]
        assert ("PublicIpAddress" in lab.instance(group["Instances"][0]["InstanceId"])) == (name == "subnet's")


def test_empty_items_among_the_subnets_are_ignored(lab: Lab) -> None:
    lab.autoscaling.create_auto_scaling_group(
        AutoScalingGroupName="group",
        LaunchTemplate={"LaunchTemplateId": lab.template()},
        MinSize=1,
        MaxSize=1,
        VPCZoneIdentifier=f",{lab.three[0]}",
    )
    assert [lab.instance(each["InstanceId"])["SubnetId"] for each in lab.members] == [lab.three[0]]


def test_settings_without_an_effect_are_kept_and_unknown_load_balancers_refused(lab: Lab) -> None:
    lab.group(lab.template(), 0)
    name = {"AutoScalingGroupName": "group"}
    target = {"TargetGroupARNs": ["arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/web/1"]}
    assert "web" in refused("ValidationError", lab.autoscaling.attach_load_balancer_target_groups, **name, **target)
    refused("ValidationError", lab.autoscaling.execute_policy, PolicyName="unknown")
    lab.autoscaling.enable_metrics_collection(**name, Granularity="1Minute", Metrics=["GroupMinSize", "GroupMaxSize"])
    lab.autoscaling.disable_metrics_collection(**name, Metrics=["GroupMinSize"])
    assert [each["Metric"] for each in lab.described_group()["EnabledMetrics"]] == ["GroupMaxSize"]
    topic = {"TopicARN": "arn:aws:sns:us-east-1:123456789012:launches"}
    lab.autoscaling.put_notification_configuration(
        **name, **topic, NotificationTypes=["autoscaling:EC2_INSTANCE_LAUNCH"]
    )
    (kept,) = lab.autoscaling.describe_notification_configurations()["NotificationConfigurations"]
    assert kept == {**name, **topic, "NotificationType": "autoscaling:EC2_INSTANCE_LAUNCH"}


def test_health_in_the_grace_period_does_not_count(lab: Lab) -> None:
    member = serving(lab, HealthCheckGracePeriod=3600)
    status = {"InstanceId": member, "HealthStatus": "Unhealthy"}
    lab.autoscaling.set_instance_health(**status)
    assert [each["InstanceId"] for each in lab.members] == [member]
    lab.autoscaling.set_instance_health(**status, ShouldRespectGracePeriod=False)
    replacement(lab, member)


def hook(transition: str, result: str = "ABANDON", name: str = "ready") -> dict[str, Any]:
    return {
        "LifecycleHookName": name,
        "LifecycleTransition": f"autoscaling:EC2_INSTANCE_{transition}",
        "DefaultResult": result,
        "HeartbeatTimeout": 30,
    }


def states(lab: Lab) -> list[str]:
    return [each["LifecycleState"] for each in lab.members]


def completed(lab: Lab, instance_id: str, result: str, name: str = "ready") -> None:
    lab.autoscaling.complete_lifecycle_action(
        AutoScalingGroupName="group", LifecycleHookName=name, InstanceId=instance_id, LifecycleActionResult=result
    )


def test_a_launch_waits_for_each_of_its_hooks(lab: Lab) -> None:
    hooks = [hook("LAUNCHING"), hook("LAUNCHING", name="second"), hook("TERMINATING", name="other")]
    (member,) = lab.group(lab.template(), 1, LifecycleHookSpecificationList=hooks)["Instances"]
    instance_id = member["InstanceId"]
    lab.api.running(instance_id)
    assert states(lab) == ["Pending:Wait"]
    assert lab.metadata(instance_id, TARGET_STATE) == "InService"
    lab.autoscaling.record_lifecycle_action_heartbeat(
        AutoScalingGroupName="group", LifecycleHookName="ready", InstanceId=instance_id
    )
    completed(lab, instance_id, "CONTINUE")
    assert states(lab) == ["Pending:Wait"]
    refused("ValidationError", lambda: completed(lab, instance_id, "CONTINUE"))
    completed(lab, instance_id, "CONTINUE", "second")
    assert states(lab) == ["InService"]
    lab.resize(2)
    (abandoned,) = {each["InstanceId"] for each in lab.members} - {instance_id}
    lab.api.running(abandoned)
    completed(lab, abandoned, "ABANDON")
    assert (lab.state(abandoned), states(lab)) == ("shutting-down", ["InService", "Pending"])


def test_protected_members_stay(lab: Lab) -> None:
    lab.group(lab.template(), 3, NewInstancesProtectedFromScaleIn=True)
    lab.resize(0)
    assert [each["ProtectedFromScaleIn"] for each in lab.members] == [True] * 3


@pytest.mark.parametrize("result", ["CONTINUE", "ABANDON"])
def test_termination_waits_for_its_hook(lab: Lab, result: str) -> None:
    group = lab.group(lab.template(), 2, LifecycleHookSpecificationList=[hook("TERMINATING")])
    for each in group["Instances"]:
        lab.api.running(each["InstanceId"])
    lab.resize(1)
    assert sorted(states(lab)) == ["InService", "Terminating:Wait"]
    (leaving,) = [one["InstanceId"] for one in lab.members if one["LifecycleState"] == "Terminating:Wait"]
    assert (lab.state(leaving), lab.metadata(leaving, TARGET_STATE)) == ("running", "Terminated")
    completed(lab, leaving, result)
    assert (lab.state(leaving), states(lab)) == ("shutting-down", ["InService"])
    (last,) = lab.members
    lab.autoscaling.terminate_instance_in_auto_scaling_group(
        InstanceId=last["InstanceId"], ShouldDecrementDesiredCapacity=True
    )
    assert (states(lab), lab.described_group()["DesiredCapacity"]) == (["Terminating:Wait"], 0)


@pytest.mark.parametrize("default", ["CONTINUE", "ABANDON"])
def test_a_hook_times_out_with_its_default_result(default: str) -> None:
    ended: list[tuple[str, str]] = []
    done = threading.Event()

    def proceed(member: str, result: str) -> None:
        ended.append((member, result))
        done.set()

    actions = LifecycleActions(lock := threading.RLock(), proceed)
    with lock:  # as the API holds it; else the time could be up before `begin` has returned
        actions.begin("i-1", [SimpleNamespace(name="ready", heartbeat_timeout=0.01, default_result=default)])
    assert done.wait(120)
    assert ended == [("i-1", default)]


def test_deleting_a_group_ends_its_members_and_hooks(lab: Lab) -> None:
    group = lab.group(lab.template(), 3, LifecycleHookSpecificationList=[hook("LAUNCHING")])
    waiting = group["Instances"][0]["InstanceId"]
    lab.api.running(waiting)
    refused("ResourceInUse", lab.autoscaling.delete_auto_scaling_group, AutoScalingGroupName="group")
    lab.autoscaling.delete_auto_scaling_group(AutoScalingGroupName="group", ForceDelete=True)
    ended = {entry[1:] for entry in lab.machines.asked if entry[0] == "terminate"}
    assert ended == {(each["InstanceId"], True) for each in group["Instances"]}
    assert lab.autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"] == []
    refused("ValidationError", lab.autoscaling.delete_auto_scaling_group, AutoScalingGroupName="group")
    refused("ValidationError", lambda: completed(lab, waiting, "CONTINUE"))


def test_a_group_whose_template_cannot_be_launched_is_refused(lab: Lab) -> None:
    missing = lab.template(ImageId="ami-00000000000000000")
    message = refused("ValidationError", lambda: lab.group(missing, 1))
    assert "does not exist" in message
    assert lab.autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"] == []


def serving(lab: Lab, **request: Any) -> str:
    """Create a group with one member; return it once it runs and sshd answers."""
    (member,) = lab.group(lab.template(), 1, **request)["Instances"]
    lab.api.running(member["InstanceId"])
    lab.api.reachable(member["InstanceId"], True)
    return str(member["InstanceId"])


def replacement(lab: Lab, member: str) -> str:
    """Return the only member, which has replaced a terminated one."""
    (found,) = lab.members
    assert (found["InstanceId"] != member, found["HealthStatus"]) == (True, "Healthy")
    assert lab.state(member) in ("shutting-down", "terminated")
    return str(found["InstanceId"])


FAILURES: dict[str, Callable[[Lab, str], object]] = {
    "stopped": lambda lab, member: lab.halted(member),
    "shut down by itself": lambda lab, member: lab.api.stopped(member, "Client.InstanceInitiatedShutdown: it did"),
    "gone": lambda lab, member: lab.api.terminated(member, "the host is gone"),
    "marked": lambda lab, member: lab.autoscaling.set_instance_health(InstanceId=member, HealthStatus="Unhealthy"),
}


@pytest.mark.parametrize("fail", FAILURES.values(), ids=FAILURES)
def test_a_member_that_fails_after_it_has_served_is_replaced_once(lab: Lab, fail: Callable[[Lab, str], object]) -> None:
    member = serving(lab)
    fail(lab, member)
    new = replacement(lab, member)
    lab.api.terminated(member, None)
    assert replacement(lab, member) == new


@pytest.mark.parametrize("process", ["HealthCheck", "ReplaceUnhealthy"])
def test_suspended_health_checks_replace_no_member(process: str, lab: Lab) -> None:
    member = serving(lab)
    name = {"AutoScalingGroupName": "group", "ScalingProcesses": [process]}
    lab.autoscaling.suspend_processes(**name)
    lab.halted(member)
    (shown,) = lab.members
    assert (shown["InstanceId"], lab.state(member)) == (member, "stopped")
    assert shown["HealthStatus"] == ("Healthy" if process == "HealthCheck" else "Unhealthy")
    lab.autoscaling.resume_processes(**name)
    replacement(lab, member)
    assert ("terminate", member, False) in lab.machines.asked


def test_an_interrupted_member_is_announced_ended_and_replaced(lab: Lab) -> None:
    member = serving(lab)
    lab.api.interrupt_spot([member], notice=3600)
    spot: Any = lab.view(member).tree["meta-data"]
    assert json.loads(spot["spot"]["instance-action"]) == {
        "action": "terminate",
        "time": spot["spot"]["termination-time"],
    }
    assert json.loads(spot["events"]["recommendations"]["rebalance"])["noticeTime"] < spot["spot"]["termination-time"]
    assert lab.state(member) == "running"
    lab.api.interrupt_spot([member], notice=0)
    eventually("the interruption", lambda: lab.state(member), lambda state: state != "running")
    replacement(lab, member)
    with pytest.raises(Ec2Error, match=f"{member} cannot be interrupted.*shutting-down"):
        lab.api.interrupt_spot([member], notice=0)


def test_capacity_rebalancing_replaces_an_interrupted_member_before_its_end(lab: Lab) -> None:
    member = serving(lab, CapacityRebalance=True)
    lab.api.interrupt_spot([member], notice=3600)
    assert states(lab) == ["InService", "Pending"]
    lab.api.terminated(member, "interrupted")
    assert states(lab) == ["Pending"]


def test_a_member_that_never_served_is_unhealthy_and_not_replaced(lab: Lab) -> None:
    (member,) = lab.group(lab.template(), 1)["Instances"]
    lab.api.terminated(member["InstanceId"], "no init")
    (shown,) = lab.members
    assert (shown["InstanceId"], shown["HealthStatus"]) == (member["InstanceId"], "Unhealthy")


def test_zones_are_balanced_before_subnets() -> None:
    places = [("subnet-a1", "a"), ("subnet-a2", "a"), ("subnet-b", "b")]
    assert spread(4, places, []) == {"subnet-a1": 1, "subnet-b": 2, "subnet-a2": 1}
    assert spread(2, places, [("subnet-a1", "a")] * 3) == {"subnet-b": 2}


def test_shrinking_balances_zones_and_spares_protected_members() -> None:
    assert list(surplus(["a", "a", "a", "b"], [False] * 4, range(4)))[:2] == [0, 1]
    assert list(surplus(["a", "b", "b"], [True, False, True], range(3))) == [1]
    assert list(surplus(["a", "a", "b", "b"], [False] * 4, [4, 3, 2, 1]))[:2] == [3, 1]
