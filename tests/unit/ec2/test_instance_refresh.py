"""Instance refreshes and lifecycle hooks behave as AWS documents them."""

import json
import time
from types import SimpleNamespace
from typing import Any

import pytest
from support.eventually import eventually
from support.labs.api_lab import Lab, refused

from nomad_testkit.ec2.api import instance_refresh

pytestmark = pytest.mark.ci


GROUP = {"AutoScalingGroupName": "group"}
HOUR = 3600


class Group:
    """A group of the lab with running members, and a second version of its launch template."""

    def __init__(self, lab: Lab, size: int, version: str = "1", **settings: Any) -> None:
        self.lab, self.scaling, template = lab, lab.autoscaling, lab.template()
        lab.group(template, size, LaunchTemplate={"LaunchTemplateId": template, "Version": version}, **settings)
        self.work()
        self.first = self.ids()
        data = {"InstanceType": "t3.small"}
        lab.ec2.create_launch_template_version(LaunchTemplateId=template, SourceVersion="1", LaunchTemplateData=data)
        self.second = {"LaunchTemplate": {"LaunchTemplateId": template, "Version": "2"}}

    def ids(self, state: str = "InService") -> list[str]:
        return [one["InstanceId"] for one in self.lab.members if one["LifecycleState"] == state]

    def shutting_down(self) -> list[str]:
        found = self.lab.ec2.describe_instances(Filters=[{"Name": "instance-state-name", "Values": ["shutting-down"]}])
        return [one["InstanceId"] for reservation in found["Reservations"] for one in reservation["Instances"]]

    def work(self) -> None:
        """Let the machines boot and shut down until nothing is under way."""
        while self.ids("Pending") or self.shutting_down():
            for instance_id in self.ids("Pending"):
                self.lab.api.running(instance_id)
            for instance_id in self.shutting_down():
                self.lab.api.terminated(instance_id, None)

    def start(self, desired: bool = False, **preferences: Any) -> None:
        more = {"DesiredConfiguration": self.second} if desired else {}
        self.scaling.start_instance_refresh(**GROUP, Preferences=preferences, **more)

    def hook(self, transition: str, **more: Any) -> None:
        kind = f"autoscaling:EC2_INSTANCE_{transition}"
        self.scaling.put_lifecycle_hook(**GROUP, LifecycleHookName="hook", LifecycleTransition=kind, **more)

    def complete(self, **which: str) -> None:
        self.scaling.complete_lifecycle_action(
            **GROUP, LifecycleHookName="hook", LifecycleActionResult="CONTINUE", **which
        )

    def after(self, seconds: float, monkeypatch: pytest.MonkeyPatch) -> None:
        """Move the refresh's clock, and let it look again."""
        now = instance_refresh.time.monotonic()  # type: ignore[attr-defined]
        ahead = now + seconds - time.monotonic()
        monkeypatch.setattr(instance_refresh, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + ahead))
        self.scaling.resume_processes(**GROUP)

    @property
    def refresh(self) -> dict[str, Any]:
        return dict(self.scaling.describe_instance_refreshes(**GROUP)["InstanceRefreshes"][0])

    @property
    def status(self) -> str:
        return str(self.refresh["Status"])

    @property
    def versions(self) -> list[str]:
        """The versions of the members, then the group's."""
        return [one["LaunchTemplate"]["Version"] for one in (*self.lab.members, self.lab.described_group())]


@pytest.mark.parametrize(
    ("policy", "preferences", "serving", "pending"),
    [
        (None, {}, 3, 1),
        (None, {"MinHealthyPercentage": 50}, 2, 2),
        (None, {"MinHealthyPercentage": 100}, 4, 1),
        (None, {"MinHealthyPercentage": 90, "MaxHealthyPercentage": 100}, 4, 1),
        ({"MinHealthyPercentage": 100, "MaxHealthyPercentage": 150}, {}, 4, 2),
    ],
)
def test_batches_follow_the_healthy_percentages(
    lab: Lab, policy: dict[str, int] | None, preferences: dict[str, Any], serving: int, pending: int
) -> None:
    group = Group(lab, 4, "1", **({"InstanceMaintenancePolicy": policy} if policy else {}))
    group.start(**preferences)
    assert (len(group.ids()), len(group.ids("Pending"))) == (serving, pending)
    assert (group.status, group.refresh["InstancesToUpdate"]) == ("InProgress", 4)
    refused("InstanceRefreshInProgress", group.start)
    group.work()
    assert (group.status, group.refresh["PercentageComplete"]) == ("Successful", 100)
    assert len(lab.members) == 4
    assert not {*group.first} & {*group.ids()}


@pytest.mark.parametrize("highest", [100, 170, 200])
def test_a_refresh_that_launches_first_keeps_a_member_in_each_zone(lab: Lab, highest: int) -> None:
    group = Group(lab, 3)
    group.start(MinHealthyPercentage=100, MaxHealthyPercentage=highest)
    group.work()
    assert (group.status, len({one["AvailabilityZone"] for one in lab.members})) == ("Successful", 3)


def test_a_refresh_waits_for_each_terminating_member(lab: Lab) -> None:
    group = Group(lab, 2)
    group.hook("TERMINATING")
    group.start()
    for _ in group.first:
        group.work()
        (leaving,) = group.ids("Terminating:Wait")
        assert group.status == "InProgress"
        assert f"{leaving} is terminating" in group.refresh["StatusReason"]
        group.complete(InstanceId=leaving)
        assert (group.status, group.shutting_down(), group.ids("Terminating:Wait")) == ("InProgress", [leaving], [])
    group.work()
    assert group.status == "Successful"


def test_the_warmup_follows_the_launch_hook_and_a_cancellation_waits(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    group = Group(lab, 2)
    group.hook("LAUNCHING")
    group.start(desired=True, InstanceWarmup=HOUR)
    group.after(instance_refresh.BOOT_SECONDS, monkeypatch)
    group.work()
    group.scaling.cancel_instance_refresh(**GROUP)
    assert group.status == "Cancelling"
    group.complete(InstanceId=group.ids("Pending:Wait")[0])
    assert (group.status, group.refresh["InstancesToUpdate"], group.versions) == ("Cancelled", 2, ["1", "2", "1"])
    refused("ActiveInstanceRefreshNotFound", group.scaling.cancel_instance_refresh, **GROUP)


@pytest.mark.parametrize("least", [90, 100], ids=["terminate first", "launch first"])
def test_a_replacement_comes_no_sooner_than_on_aws(lab: Lab, monkeypatch: pytest.MonkeyPatch, least: int) -> None:
    monkeypatch.setattr(instance_refresh, "BOOT_SECONDS", HOUR)
    group = Group(lab, 2)
    group.start(MinHealthyPercentage=least, InstanceWarmup=2 * HOUR)
    if least == 100:
        group.work()
        group.after(2 * HOUR + 1, monkeypatch)
    assert (len(group.shutting_down()), group.ids("Pending")) == (1, [])
    group.lab.api.terminated(group.shutting_down()[0], None)
    assert (group.status, group.ids("Pending")) == ("InProgress", [])
    group.after(HOUR + 1, monkeypatch)
    assert len(group.ids("Pending")) == 1


def test_a_short_warmup_shortens_the_delay_of_a_replacement(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instance_refresh, "BOOT_SECONDS", HOUR)
    group = Group(lab, 1)
    group.start(InstanceWarmup=1)
    eventually("the replacement", lambda: group.ids("Pending"))


def test_a_cancellation_launches_the_delayed_replacement(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instance_refresh, "BOOT_SECONDS", HOUR)
    group = Group(lab, 1)
    group.start(InstanceWarmup=HOUR)
    group.scaling.cancel_instance_refresh(**GROUP)
    group.work()
    assert (group.status, len(group.ids())) == ("Cancelled", 1)


def test_members_that_match_are_skipped(lab: Lab) -> None:
    group = Group(lab, 2)
    group.start(SkipMatching=True)
    assert (group.status, group.ids()) == ("Successful", group.first)
    group.start(desired=True, SkipMatching=True)
    assert group.versions == ["1", "2", "1"]
    group.work()
    assert (group.status, group.versions) == ("Successful", ["2", "2", "2"])


@pytest.mark.parametrize(
    ("preferences", "status", "stays"),
    [
        ({}, "InProgress", True),
        ({"ScaleInProtectedInstances": "Ignore"}, "Successful", True),
        ({"ScaleInProtectedInstances": "Refresh"}, "Successful", False),
    ],
)
def test_protected_members(lab: Lab, preferences: dict[str, str], status: str, stays: bool) -> None:
    group = Group(lab, 2)
    group.scaling.set_instance_protection(**GROUP, InstanceIds=group.first[:1], ProtectedFromScaleIn=True)
    group.start(False, **preferences)
    group.work()
    assert (group.status, [one in group.ids() for one in group.first]) == (status, [stays, False])
    group.scaling.set_instance_protection(**GROUP, InstanceIds=group.ids(), ProtectedFromScaleIn=False)
    group.work()
    assert group.status == "Successful"


@pytest.mark.parametrize(
    ("rollback", "status", "versions"), [(False, "Failed", ["1", "2", "1"]), (True, "RollbackSuccessful", ["1"] * 3)]
)
def test_a_refresh_fails_after_an_hour(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, rollback: bool, status: str, versions: list[str]
) -> None:
    group = Group(lab, 2)
    group.scaling.set_instance_protection(**GROUP, InstanceIds=group.first[:1], ProtectedFromScaleIn=True)
    group.start(desired=True, AutoRollback=rollback)
    group.work()
    assert "protected from scale in" in group.refresh["StatusReason"]
    group.after(HOUR + 1, monkeypatch)
    group.work()
    assert (group.status, group.versions) == (status, versions)


def test_checkpoints_pause_and_a_rollback_undoes_a_baking_refresh(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    group = Group(lab, 2)
    group.start(desired=True, CheckpointPercentages=[50, 100], BakeTime=HOUR)
    group.work()
    assert (group.status, group.refresh["PercentageComplete"], group.versions) == ("InProgress", 50, ["1", "2", "1"])
    group.after(HOUR + 1, monkeypatch)
    group.work()
    assert (group.status, group.versions) == ("Baking", ["2", "2", "1"])
    group.scaling.rollback_instance_refresh(**GROUP)
    assert group.status == "RollbackInProgress"
    group.work()
    assert (group.status, group.refresh["PercentageComplete"], group.versions) == ("RollbackSuccessful", 0, ["1"] * 3)
    assert group.refresh["RollbackDetails"]["PercentageCompleteOnRollback"] == 100


def test_invalid_refreshes_are_refused(lab: Lab) -> None:
    group = Group(lab, 1, "$Latest")
    refused("ValidationError", lambda: group.start(MaxHealthyPercentage=150))
    refused("ValidationError", lambda: group.start(MinHealthyPercentage=40, MaxHealthyPercentage=150))
    refused("ValidationError", lambda: group.start(CheckpointPercentages=[100, 50]))
    assert "$Latest" in refused("ValidationError", lambda: group.start(desired=True, AutoRollback=True))
    refused("NotImplemented", lambda: group.start(AlarmSpecification={"Alarms": ["errors"]}))
    group.start(AutoRollback=False, CheckpointPercentages=[], AlarmSpecification={"Alarms": []})
    refused("IrreversibleInstanceRefresh", group.scaling.rollback_instance_refresh, **GROUP)


def test_a_hook_keeps_its_settings_and_its_deletion_completes_its_actions(lab: Lab) -> None:
    group, hook = Group(lab, 1), {**GROUP, "LifecycleHookName": "hook"}
    refused("ValidationError", group.scaling.put_lifecycle_hook, **hook)
    group.hook("TERMINATING", HeartbeatTimeout=7000)
    group.scaling.put_lifecycle_hook(**hook, DefaultResult="CONTINUE")
    (kept,) = group.scaling.describe_lifecycle_hooks(**GROUP)["LifecycleHooks"]
    assert (kept["HeartbeatTimeout"], kept["DefaultResult"]) == (7000, "CONTINUE")
    lab.resize(0)
    assert group.ids("Terminating:Wait") == group.first
    group.scaling.delete_lifecycle_hook(**hook)
    assert group.shutting_down() == group.first


@pytest.mark.parametrize("way", ["sqs", "sns", "missing"])
def test_a_lifecycle_action_is_announced(lab: Lab, way: str) -> None:
    group, sqs = Group(lab, 1), lab.client("sqs")
    url = sqs.create_queue(QueueName="leaving")["QueueUrl"]
    arn = queue = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    if way == "sns":
        arn = lab.client("sns").create_topic(Name="leaving")["TopicArn"]
        lab.client("sns").subscribe(TopicArn=arn, Protocol="sqs", Endpoint=queue)
    group.hook("TERMINATING", NotificationTargetARN=f"{arn}-gone" if way == "missing" else arn)
    lab.resize(0)
    if way == "missing":
        assert group.ids("Terminating:Wait") == group.first
        return
    (message,) = sqs.receive_message(QueueUrl=url)["Messages"]
    body = json.loads(message["Body"])
    action = json.loads(body["Message"]) if way == "sns" else body
    assert [action["EC2InstanceId"]] == group.first
    group.complete(LifecycleActionToken=action["LifecycleActionToken"])
    assert group.shutting_down() == group.first
