"""Instances that a crashed provider has left outside of the state."""

from types import SimpleNamespace
from typing import Any

from support.labs.api_lab import AMI, Lab

from nomad_testkit.errors import TerraformError
from nomad_testkit.provision.terraform.deploy import terminate_strays
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG, tag_list
from nomad_testkit.targets.base import find_instances

RUN = "nt-20260314-57a415"


def launch(lab: Lab, tags: dict[str, str]) -> str:
    tagged = [{"ResourceType": "instance", "Tags": tag_list(tags)}]
    launched = lab.ec2.run_instances(
        ImageId=AMI, InstanceType="t3.micro", MinCount=1, MaxCount=1, TagSpecifications=tagged
    )
    return str(launched["Instances"][0]["InstanceId"])


def terminated(lab: Lab, state: Any, run_id: str = RUN) -> list[str]:
    workspace: Any = SimpleNamespace(state=state)
    target: Any = SimpleNamespace(client=lab.client)
    return terminate_strays(workspace, workspace, target, run_id)


def test_only_the_runs_instances_outside_of_state_and_groups_are_terminated(lab: Lab) -> None:
    stray, recorded = launch(lab, {RUN_TAG: RUN}), launch(lab, {RUN_TAG: RUN})
    adopted, foreign = launch(lab, {RUN_TAG: RUN, GROUP_TAG: "clients"}), launch(lab, {RUN_TAG: f"{RUN}0"})
    state = State((Resource("", "aws_instance", "server", 0, {"id": recorded}),))

    assert terminated(lab, lambda _: state) == [f"instance {stray}, which was not in the state"]

    found = find_instances(lab.ec2, ids=[stray, recorded, adopted, foreign])
    assert [one for one in found if found[one]["State"]["Name"] in ("shutting-down", "terminated")] == [stray]


def test_an_unreadable_state_does_not_stop_the_teardown(lab: Lab) -> None:
    def unreadable(_: object) -> State:
        raise TerraformError("the state is encrypted")

    assert terminated(lab, unreadable) == []


def test_a_group_is_the_runs_only_by_what_it_launches_from(lab: Lab) -> None:
    """Production's group may be named or tagged as the run's launch configuration is."""
    autoscaling = lab.client("autoscaling")
    for group, configuration in (("stray", "nomad"), ("nomad", "production")):
        autoscaling.create_launch_configuration(
            LaunchConfigurationName=configuration, ImageId=AMI, InstanceType="t3.micro"
        )
        autoscaling.create_auto_scaling_group(
            AutoScalingGroupName=group,
            LaunchConfigurationName=configuration,
            MinSize=0,
            MaxSize=1,
            AvailabilityZones=["us-east-1a"],
        )
    state = State((Resource("", "aws_launch_configuration", "clients", 0, {"id": "nomad"}),))

    gone = terminated(lab, lambda _: state, "nt-20260314-57a416")

    assert gone == ["auto scaling group stray, which was not in the state"]
    (left,) = autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"]
    assert left["AutoScalingGroupName"] == "nomad"
