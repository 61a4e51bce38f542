"""A rollout against the embedded EC2's API on fake machines; agents that would be asked are left out."""

import base64
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError
from support.labs.api_lab import AMI, DEBIAN, REGION, Lab, cloud_lab

from nomad_testkit import Cluster, Host
from nomad_testkit.errors import DeployError, Lacking, UsageError
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults import scaling
from nomad_testkit.faults.recovery import has_faults, recover
from nomad_testkit.faults.scaling import scaling_group
from nomad_testkit.operations import hosts, roll, scale
from nomad_testkit.operations.rollout import replacement
from nomad_testkit.operations.rollout.rolling import launch_data, renew, stages
from nomad_testkit.runs.run import run_folder
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG, tag_specification
from nomad_testkit.scenarios.rollout import extra_hosts
from nomad_testkit.targets.aws.scaling_groups import outdated_settings
from nomad_testkit.targets.base import OnEc2

RUN, NEW, ARM = "nt-20260101-00000a", "ami-0000000000000000b", "ami-0000000000000000c"
IMAGES = (DEBIAN, replace(DEBIAN, image_id=NEW, name="new"), replace(DEBIAN, image_id=ARM, architecture="arm64"))
KEPT = ("MinSize", "MaxSize", "DesiredCapacity", "SuspendedProcesses", "VPCZoneIdentifier", "AvailabilityZones")
SOURCES = ("LaunchTemplate", "LaunchConfigurationName", "MixedInstancesPolicy")


class Account(OnEc2):
    """A target whose instances boot and shut down as soon as somebody looks."""

    region = REGION

    def __init__(self, lab: Lab) -> None:
        self.lab, self.ec2 = lab, lab.client("ec2")
        self.ec2.meta.events.register("before-call.ec2.DescribeInstances", self._catch_up)

    def _catch_up(self, **_: object) -> None:
        asked = self.lab.machines.asked
        while asked:
            action, instance_id, *_rest = asked.pop(0)
            if action == "launch":
                self.lab.api.running(instance_id)
            elif action == "terminate":
                self.lab.api.terminated(instance_id, None)

    def client(self, service: str) -> Any:
        return self.ec2 if service == "ec2" else self.lab.autoscaling

    def address(self, instance: object) -> str:
        return ""

    def login_user(self, image_id: str) -> None:
        return None


class Scene:
    """Groups in an account, and what a rollout does to them."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.target = lab, Account(lab)
        self.steps: list[tuple[str, int]] = []
        """The group and the number of new hosts of each step."""
        self.failures: dict[int, BaseException] = {}
        lab.autoscaling.meta.events.register("after-call.*.TerminateInstanceInAutoScalingGroup", self._end_launches)

    def _end_launches(self, parsed: dict[str, Any], **_: object) -> None:
        """Members are launching until the group has refused to terminate one."""
        if "Error" in parsed:
            for member in self.lab.autoscaling.describe_auto_scaling_instances()["AutoScalingInstances"]:
                self.lab.api.running(member["InstanceId"])

    def group(self, name: str, size: int, where: dict[str, Any] | None = None, **source: Any) -> None:
        tags = [{"Key": key, "Value": value} for key, value in ((RUN_TAG, RUN), (GROUP_TAG, name))]
        self.lab.autoscaling.create_auto_scaling_group(
            **(source or {"LaunchTemplate": {"LaunchTemplateId": self.lab.template(), "Version": "$Latest"}}),
            AutoScalingGroupName=name,
            MinSize=size,
            MaxSize=size,
            **(where or {"VPCZoneIdentifier": ",".join(self.lab.three)}),
            Tags=[{**tag, "PropagateAtLaunch": True} for tag in tags],
        )

    def cluster(self, *servers: str) -> Cluster:
        roles = Roles(consul_servers=servers or ("servers",))
        cluster = Cluster(RUN, cast("Any", self.target), [], roles, "admin", Path("key"))
        cluster.refresh()
        return replace(cluster, sizes={})

    def described(self, *keys: str) -> dict[str, dict[str, Any]]:
        groups = self.lab.autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"]
        return {group["AutoScalingGroupName"]: {key: group.get(key) for key in keys} for group in groups}

    def await_new_hosts(self, cluster: Cluster, group: str, known: list[str], count: int, **_: object) -> list[Host]:
        cluster.refresh()
        self.steps.append((group, count))
        if failure := self.failures.get(len(self.steps)):
            raise failure
        return []


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Scene]:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    run_folder(RUN).mkdir(parents=True)
    with cloud_lab(images=IMAGES) as lab:
        lab.machines.images |= {NEW, ARM}
        made = Scene(lab)
        monkeypatch.setattr(Cluster, "require", lambda *_, **__: None)
        monkeypatch.setattr(replacement, "await_new_hosts", made.await_new_hosts)
        monkeypatch.setattr(replacement, "await_leader", lambda cluster, _: _leader(cluster))
        monkeypatch.setattr(replacement.Replacer, "settle", lambda self: self.cluster.refresh())
        yield made


def _leader(cluster: Cluster) -> Host:
    """Return the server that was named first, which an order by name or age would replace first."""
    return min(cluster.consul_servers, key=lambda host: list(cluster.names).index(host.instance_id))


def images(cluster: Cluster, group: str) -> list[str]:
    return [host.instance.image_id for host in cluster.in_groups(group)]


def test_servers_go_one_by_one_with_the_leader_last_and_clients_in_batches(scene: Scene) -> None:
    for name, size in (("a-clients", 3), ("b-clients", 1), ("zone-a", 2), ("zone-b", 1)):
        scene.group(name, size)
    cluster, before, heard = scene.cluster("zone-a", "zone-b"), scene.described(*KEPT), list[Host]()
    leader = _leader(cluster)
    replaced = roll(cluster, ami=NEW, batch=2, between=heard.append)
    assert [count for _, count in scene.steps[:3]] == [1, 1, 1]
    assert scene.steps[3:] == [("a-clients", 2), ("a-clients", 1), ("b-clients", 1)]
    assert (replaced.index(leader), heard) == (2, replaced)
    assert [host.instance.image_id for host in cluster.hosts] == [NEW] * 7
    assert (scene.described(*KEPT), has_faults(RUN)) == (before, False)
    assert roll(cluster, ami=NEW) == []


def zones(cluster: Cluster, group: str) -> list[str]:
    return sorted(host.instance.availability_zone for host in cluster.in_groups(group))


@pytest.mark.parametrize("by_subnet", [True, False])
def test_each_successor_is_in_its_predecessors_zone(scene: Scene, by_subnet: bool) -> None:
    names = [scene.lab.subnets[subnet]["AvailabilityZone"] for subnet in scene.lab.three]
    for group, size in (("servers", 3), ("clients", 4)):
        scene.group(group, size, where=None if by_subnet else {"AvailabilityZones": names})
    cluster, before = scene.cluster(), scene.described(*KEPT)
    placed = zones(cluster, "servers"), zones(cluster, "clients")
    for ami in (NEW, AMI):
        roll(cluster, ami=ami, batch=3)
        assert (zones(cluster, "servers"), zones(cluster, "clients")) == placed
    assert scene.described(*KEPT) == before


def test_scale_in_does_not_spare_leaders_at_the_cost_of_a_zone(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    scene.group("servers", 4)
    cluster = replace(scene.cluster(), roles=Roles(consul_servers=("servers",), nomad_servers=("servers",)))
    twice = max(zones(cluster, "servers"), key=zones(cluster, "servers").count)
    leaders = dict(
        zip(cluster.agents, (one for one in cluster.hosts if one.instance.availability_zone == twice), strict=True)
    )
    monkeypatch.setattr(hosts, "await_leader", lambda _, agent: leaders[agent])
    monkeypatch.setattr("nomad_testkit.cluster.arrivals.sshd_answers", lambda _: None)
    scale(cluster, "servers", 3)
    assert len(set(zones(cluster, "servers"))) == 3


def test_a_second_interrupt_leaves_the_undo_to_any_process(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    scene.group("servers", 3)
    cluster = scene.cluster()
    servers, before = list(cluster.hosts), scene.described(*KEPT, *SOURCES)
    scene.failures[1] = KeyboardInterrupt()
    with monkeypatch.context() as patch:
        patch.setattr(scaling, "scale_in", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt) as caught:
            roll(cluster, ami=NEW)
    assert "interrupted; undoing this first" in caplog.messages[0]
    (note,) = caught.value.__notes__
    assert note == (
        f"interrupted again; this is left to do in {RUN}:\n- restore the size of servers\n"
        f"unless the cluster is destroyed, `nomad-testkit check --name {RUN}` does it"
    )
    assert [fault.state for fault in recover(cluster)] == ["undone"]
    assert (list(cluster.hosts), scene.described(*KEPT, *SOURCES), has_faults(RUN)) == (servers, before, False)


def test_a_new_launch_template_that_auto_scaling_does_not_know_yet_is_awaited(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    said = "You must use a valid fully-formed launch template. The specified launch template, lt-1, does not exist."
    errors = [ClientError({"Error": {"Code": "ValidationError", "Message": said}}, "UpdateAutoScalingGroup")]

    def refuse_once(**_: object) -> None:
        if errors:
            raise errors.pop()

    monkeypatch.setattr("nomad_testkit.operations.rollout.rolling.INTERVAL", 0.0)
    scene.group("servers", 2)
    scene.lab.autoscaling.meta.events.register("before-call.*.UpdateAutoScalingGroup", refuse_once)
    cluster = scene.cluster()
    roll(cluster, ami=NEW)
    assert (images(cluster, "servers"), errors) == ([NEW, NEW], [])


def test_a_group_with_weights_is_neither_rolled_nor_scaled(scene: Scene) -> None:
    def weigh(parsed: dict[str, Any], **_: object) -> None:
        for member in (member for group in parsed["AutoScalingGroups"] for member in group["Instances"]):
            member["WeightedCapacity"] = "2"

    scene.group("servers", 3)
    scene.lab.autoscaling.meta.events.register("after-call.*.DescribeAutoScalingGroups", weigh)
    cluster, before = scene.cluster(), scene.described(*KEPT, *SOURCES)
    with pytest.raises(Lacking, match="servers has weighted capacity; expected a group whose desired capacity is"):
        roll(cluster, ami=NEW)
    with pytest.raises(Lacking, match="weighted capacity"):
        scale(cluster, "servers", 4)
    assert scene.described(*KEPT, *SOURCES) == before


def test_consul_servers_come_before_nomad_servers_and_those_before_clients() -> None:
    roles = Roles(consul_servers=("consul",), nomad_servers=("nomad",), nomad_clients=("web", "gpu"))
    cluster = cast("Cluster", SimpleNamespace(roles=roles))
    assert stages(cluster, ["web", "nomad", "gpu", "consul"]) == [["consul"], ["nomad"], ["web"], ["gpu"]]


def source(lab: Lab, kind: str) -> dict[str, Any]:
    lab.profile()
    if kind == "configuration":
        lab.autoscaling.create_launch_configuration(
            LaunchConfigurationName="old",
            ImageId=AMI,
            InstanceType="t3.small",
            UserData="#!/bin/sh\nhello",
            IamInstanceProfile="profile",
            SecurityGroups=[lab.security_group("own")],
            AssociatePublicIpAddress=True,
            BlockDeviceMappings=[{"DeviceName": "/dev/xvdb", "Ebs": {"VolumeSize": 9}}],
        )
        return {"LaunchConfigurationName": "old"}
    data = {"UserData": "aGVsbG8=", "IamInstanceProfile": {"Name": "profile"}}
    named = {"LaunchTemplateId": lab.template(**data, SecurityGroupIds=[lab.security_group("own")]), "Version": "1"}
    mixed = {"LaunchTemplate": {"LaunchTemplateSpecification": named, "Overrides": [{"InstanceType": "t3.large"}]}}
    return {"MixedInstancesPolicy": mixed} if kind == "mixed" else {"LaunchTemplate": named}


def traits(lab: Lab, host: Host) -> tuple[object, ...]:
    facts = lab.instance(host.instance_id)
    user_data = lab.ec2.describe_instance_attribute(InstanceId=host.instance_id, Attribute="userData")["UserData"]
    devices = [device["DeviceName"] for device in facts["BlockDeviceMappings"]]
    return facts["InstanceType"], facts["SecurityGroups"], facts["IamInstanceProfile"]["Arn"], user_data, devices


@pytest.mark.parametrize("kind", ["template", "configuration", "mixed"])
def test_new_hosts_differ_only_in_their_ami_and_the_teardown_finds_their_template(scene: Scene, kind: str) -> None:
    scene.group("clients", 1, **source(scene.lab, kind))
    scene.group("servers", 3)
    cluster = scene.cluster()
    before = traits(scene.lab, *cluster.clients)
    roll(cluster, ami=NEW, groups=["clients"])
    assert (images(cluster, "clients"), images(cluster, "servers")) == ([NEW], [AMI] * 3)
    assert traits(scene.lab, *cluster.clients) == before
    tagged = scene.lab.ec2.describe_launch_templates(Filters=[{"Name": f"tag:{RUN_TAG}", "Values": [RUN]}])
    assert len(tagged["LaunchTemplates"]) == 1


@pytest.mark.parametrize("kind", ["template", "configuration", "mixed"])
def test_a_failure_returns_the_group_to_its_ami_also_the_hosts_that_were_replaced(scene: Scene, kind: str) -> None:
    scene.group("clients", 2, **source(scene.lab, kind))
    scene.group("servers", 2)
    cluster, before = scene.cluster(), scene.described(*KEPT, *SOURCES)["clients"]
    scene.failures[4] = DeployError("no disk\nits journal")
    with pytest.raises(DeployError) as caught:
        roll(cluster, ami=NEW)
    assert str(caught.value).splitlines() == [
        f"the rollout of {NEW} stopped at clients: no disk",
        "its journal",
        f"rolled back clients, and all servers are healthy voters: clients run {AMI}, servers run {NEW}",
    ]
    assert images(cluster, "clients") == [AMI] * 2
    assert scene.described(*KEPT, *SOURCES)["clients"] == before
    assert launch_data(cluster, scaling.scaling_group(cluster, "clients"))["ImageId"] == AMI


def test_an_interrupt_takes_away_the_new_host_and_leaves_nothing_changed(scene: Scene) -> None:
    scene.group("servers", 3)
    scene.lab.autoscaling.suspend_processes(AutoScalingGroupName="servers", ScalingProcesses=["AZRebalance"])
    cluster = scene.cluster()
    servers, before = list(cluster.hosts), scene.described(*KEPT, *SOURCES)
    scene.failures[1] = KeyboardInterrupt()
    with pytest.raises(KeyboardInterrupt):
        roll(cluster, ami=NEW)
    assert (list(cluster.hosts), scene.described(*KEPT, *SOURCES), has_faults(RUN)) == (servers, before, False)
    assert len(scene.lab.ec2.describe_launch_templates()["LaunchTemplates"]) == 1


def test_a_lifecycle_hook_that_nobody_completes_does_not_hold_up_the_rollout(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene.group("clients", 1)
    scene.group("servers", 3)
    hook = {"LifecycleHookName": "lambda", "LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING"}
    scene.lab.autoscaling.put_lifecycle_hook(AutoScalingGroupName="clients", **hook)
    monkeypatch.setattr(scaling, "HOOK_SECONDS", 0.0)
    cluster = scene.cluster()
    roll(cluster, ami=NEW, groups=["clients"])
    assert images(cluster, "clients") == [NEW]


def alone(scene: Scene) -> None:
    scene.lab.run(TagSpecifications=[tag_specification("instance", {RUN_TAG: RUN, GROUP_TAG: "pets"})])


def suspended(scene: Scene) -> None:
    scene.lab.autoscaling.suspend_processes(AutoScalingGroupName="servers", ScalingProcesses=["Launch"])


@pytest.mark.parametrize(
    ("servers", "prepare", "arguments", "message"),
    [
        (2, None, {"ami": "ami-00000000000000000"}, "found no AMI ami-00000000000000000 in us-east-1"),
        (2, None, {"ami": None}, "ami: expected an id such as"),
        (2, None, {"ami": ARM}, "is for arm64; expected x86_64, the architecture of clients"),
        (2, None, {"groups": ["server"]}, "there is no group 'server'.*did you mean"),
        (2, None, {"groups": "servers"}, "groups: expected a list"),
        (2, None, {"batch": 0}, "batch: expected a number: at least 1"),
        (2, alone, {}, "expected hosts that an auto scaling group replaces, found pets-0 .* in none"),
        (2, suspended, {}, "servers has suspended Launch"),
        (1, None, {}, "expected two or more Consul servers, found only servers-0"),
    ],
)
def test_a_refusal_comes_before_any_change(
    scene: Scene, servers: int, prepare: Any, arguments: dict[str, Any], message: str
) -> None:
    scene.group("clients", 1)
    scene.group("servers", servers)
    if prepare:
        prepare(scene)
    cluster, calls = scene.cluster(), list[str]()
    for client in map(scene.target.client, ("ec2", "autoscaling")):
        client.meta.events.register("before-call", lambda model, **_: calls.append(model.name))
    with pytest.raises(UsageError, match=message):
        roll(cluster, **{"ami": NEW, **arguments})
    assert [call for call in calls if not call.startswith("Describe")] == []


def test_a_connected_cluster_is_refused() -> None:
    cluster = Cluster(RUN, cast("Any", SimpleNamespace(name="connected")), [], Roles(("servers",)), "", Path())
    with pytest.raises(UsageError, match="expected an EC2 API"):
        roll(cluster, ami=NEW)


@pytest.mark.parametrize("version", ["$Default", "1"])
def test_renewed_hosts_get_the_latest_user_data_with_the_same_ami(scene: Scene, version: str) -> None:
    template, ec2 = scene.lab.template(), scene.target.ec2
    for name, size in (("clients", 1), ("servers", 3)):
        scene.group(name, size, LaunchTemplate={"LaunchTemplateId": template, "Version": version})
    cluster, before = scene.cluster(), scene.described(*KEPT)
    old, tonight = list(cluster.hosts), base64.b64encode(b"tonight").decode()
    ec2.create_launch_template_version(
        LaunchTemplateId=template, SourceVersion="1", LaunchTemplateData={"UserData": tonight}
    )
    assert len(renew(cluster, old)) == len(old)
    assert [name for name, _ in scene.steps] == ["servers", "servers", "servers", "clients"]
    found = [ec2.describe_instance_attribute(InstanceId=one.instance_id, Attribute="userData") for one in cluster.hosts]
    assert [one["UserData"].get("Value") for one in found] == [tonight] * 4
    assert (scene.described(*KEPT), has_faults(RUN)) == (before, False)


@pytest.mark.parametrize("is_mixed", [False, True])
@pytest.mark.parametrize(("version", "outdated"), [("$Default", ["ImageId"]), ("2", []), ("$Latest", [])])
def test_only_an_outdated_group_is_changed(scene: Scene, version: str, outdated: list[str], is_mixed: bool) -> None:
    template = {"LaunchTemplateId": scene.lab.template()}
    scene.target.ec2.create_launch_template_version(**template, SourceVersion="1", LaunchTemplateData={"ImageId": NEW})
    source: dict[str, Any] = {"LaunchTemplate": {**template, "Version": version}}
    if is_mixed:
        source = {"MixedInstancesPolicy": {"LaunchTemplate": {"LaunchTemplateSpecification": source["LaunchTemplate"]}}}
    scene.group("servers", 2, **source)
    cluster, before = scene.cluster(), scene.described(*SOURCES)
    assert outdated_settings(scene.target.client, scaling_group(cluster, "servers")) == outdated
    renew(cluster, cluster.hosts[:1])
    assert (scene.described(*SOURCES) != before) == bool(outdated)


@pytest.mark.parametrize(
    ("suspended", "before", "failed"), [([], [], []), (["web"], [], [("web",)]), (["web"], ["web"], [])]
)
def test_each_group_launches_an_extra_host_and_removes_it(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, suspended: list[str], before: list[str], failed: list[tuple[str]]
) -> None:
    monkeypatch.setattr(extra_hosts, "await_new_hosts", scene.await_new_hosts)
    for name in ("servers", "web"):
        scene.group(name, 1)
    for name in suspended:
        scene.lab.autoscaling.suspend_processes(AutoScalingGroupName=name, ScalingProcesses=["Launch"])
    cluster, kept = scene.cluster(), scene.described(*KEPT)
    hosts = list(cluster.hosts)
    assert [one.hosts for one in extra_hosts.try_extra_hosts(cluster, before)] == failed
    assert scene.steps == ([] if suspended else [("web", 1)])
    assert (cluster.hosts, scene.described(*KEPT), has_faults(RUN)) == (hosts, kept, False)
