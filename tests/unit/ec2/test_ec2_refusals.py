"""Each request that AWS refuses gets AWS's error on every path to it, and its sound look-alike is accepted."""

from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

import pytest
from support.labs.api_lab import AMI, DEBIAN, Lab, cloud_lab, refused

from nomad_testkit.ec2.api.refusals import Refusal
from nomad_testkit.ec2.machines.layers import LocalImage

UEFI = "ami-0000000000000ef10"
USUAL = {"ImageId": AMI, "InstanceType": "t3.micro"}
INTERFACE = [{"DeviceIndex": 0}]
IN_METADATA = {"InstanceMetadataTags": "enabled"}
HOOK = {"LifecycleHookName": "drain", "LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING"}
NUMBERS = count()


class Account:
    """Sends requests that differ from sound ones by their arguments."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.ec2, self.scaling, self.elb = lab, lab.ec2, lab.autoscaling, lab.client("elbv2")
        self.own = lab.security_group("own")
        vpc = lab.ec2.create_vpc(CidrBlock="10.7.0.0/16")["Vpc"]["VpcId"]
        self.other = lab.ec2.create_security_group(GroupName="other", Description="other", VpcId=vpc)["GroupId"]
        self.other_subnet = lab.subnet("10.7.0.0/24", vpc)

    def template(self, **data: Any) -> dict[str, str]:
        return {"LaunchTemplateId": self.lab.template(**data), "Version": "1"}

    def configuration(self, **data: Any) -> str:
        name = f"configuration-{next(NUMBERS)}"
        self.scaling.create_launch_configuration(LaunchConfigurationName=name, **{**USUAL, **data})
        return name

    def group(self, **request: Any) -> str:
        name = f"group-{next(NUMBERS)}"
        if not request.keys() & {"LaunchTemplate", "LaunchConfigurationName", "MixedInstancesPolicy"}:
            request["LaunchTemplate"] = self.template()
        usual = {"MinSize": 0, "MaxSize": 1, "VPCZoneIdentifier": self.lab.three[0]}
        self.scaling.create_auto_scaling_group(AutoScalingGroupName=name, **{**usual, **request})
        return name

    def group_of(self, **data: Any) -> str:
        return self.group(LaunchTemplate=self.template(**data))

    def mixed(self, instance_type: str) -> str:
        launch = {"LaunchTemplateSpecification": self.template(), "Overrides": [{"InstanceType": instance_type}]}
        return self.group(MixedInstancesPolicy={"LaunchTemplate": launch})

    def update(self, **request: Any) -> None:
        self.scaling.update_auto_scaling_group(AutoScalingGroupName=self.group(), **request)

    def scale_in(self, *, is_launched: bool) -> None:
        (group,) = self.scaling.describe_auto_scaling_groups(AutoScalingGroupNames=[self.group(DesiredCapacity=1)])[
            "AutoScalingGroups"
        ]
        member = group["Instances"][0]["InstanceId"]
        if is_launched:
            self.lab.api.running(member)
        self.scaling.terminate_instance_in_auto_scaling_group(InstanceId=member, ShouldDecrementDesiredCapacity=True)

    def spot(self, **launch: Any) -> None:
        self.ec2.request_spot_instances(LaunchSpecification={**USUAL, **launch})

    def fleet(self, **data: Any) -> None:
        self.ec2.create_fleet(
            Type="instant",
            LaunchTemplateConfigs=[{"LaunchTemplateSpecification": self.template(**data)}],
            TargetCapacitySpecification={"TotalTargetCapacity": 1, "DefaultTargetCapacityType": "on-demand"},
        )

    def restart_as(self, instance_type: str) -> None:
        self.lab.halted(host := self.lab.running(EbsOptimized=True))
        self.ec2.modify_instance_attribute(InstanceId=host, InstanceType={"Value": instance_type})
        self.ec2.start_instances(InstanceIds=[host])

    def rule(self, action: str, description: str) -> None:
        rule = {"IpProtocol": "tcp", "FromPort": (port := 1 + next(NUMBERS)), "ToPort": port}
        described = {**rule, "UserIdGroupPairs": [{"GroupId": self.own, "Description": description}]}
        if action.startswith("update"):
            plain = {**rule, "UserIdGroupPairs": [{"GroupId": self.own}]}
            self.ec2.authorize_security_group_ingress(GroupId=self.own, IpPermissions=[plain])
        getattr(self.ec2, action)(GroupId=self.own, IpPermissions=[described])

    def balancer(self, zones: int, **request: Any) -> str:
        made = self.elb.create_load_balancer(Name=f"lb-{next(NUMBERS)}", Subnets=self.lab.three[:zones], **request)
        return str(made["LoadBalancers"][0]["LoadBalancerArn"])


@pytest.fixture(scope="module")
def account() -> Iterator[Account]:
    with cloud_lab(images=(DEBIAN, LocalImage(UEFI, "uefi", (), attributes={"BootMode": "uefi"}))) as lab:
        lab.machines.images.add(UEFI)
        yield Account(lab)


def tagged(key: str) -> list[dict[str, Any]]:
    return [{"ResourceType": "instance", "Tags": [{"Key": key, "Value": "x"}]}]


TYPES, KEYS = ("t4g.micro", "t3.micro"), ("team/name", "team:name")
OLD_TYPE, TEXTS = ("t2.micro", "t3.micro"), ("Nomad's RPC", "a-Z0. _:/()#,@[]+=&;{}!$*")
INTERFACES: tuple[list[Any], list[Any]] = (INTERFACE, [])
CASES: list[tuple[Refusal, Callable[[Account, Any], object], tuple[Any, Any]]] = [
    (Refusal.ARCHITECTURE, lambda a, kind: a.lab.run(InstanceType=kind), TYPES),
    (Refusal.ARCHITECTURE, lambda a, kind: a.spot(InstanceType=kind), TYPES),
    (Refusal.ARCHITECTURE, lambda a, kind: a.fleet(InstanceType=kind), TYPES),
    (Refusal.STILL_LAUNCHING, lambda a, is_launched: a.scale_in(is_launched=is_launched), (False, True)),
    (Refusal.BOOT_MODE, lambda a, kind: a.lab.run(ImageId=UEFI, InstanceType=kind), OLD_TYPE),
    (
        Refusal.INTERFACE_AND_GROUPS,
        lambda a, nics: a.lab.run(NetworkInterfaces=nics, SecurityGroupIds=[a.own]),
        INTERFACES,
    ),
    (
        Refusal.INTERFACE_AND_GROUPS,
        lambda a, nics: a.lab.run(a.lab.template(SecurityGroupIds=[a.own]), NetworkInterfaces=nics),
        INTERFACES,
    ),
    (
        Refusal.INTERFACE_AND_GROUPS,
        lambda a, nics: a.spot(NetworkInterfaces=nics, SecurityGroupIds=[a.own]),
        INTERFACES,
    ),
    (
        Refusal.GROUP_NAMES,
        lambda a, subnet: a.lab.run(SecurityGroups=["own"], **({"SubnetId": a.lab.three[0]} if subnet else {})),
        (True, False),
    ),
    (Refusal.TAG_KEY, lambda a, key: a.lab.run(MetadataOptions=IN_METADATA, TagSpecifications=tagged(key)), KEYS),
    (Refusal.TAG_KEY, lambda a, key: a.fleet(MetadataOptions=IN_METADATA, TagSpecifications=tagged(key)), ("..", "a.")),
    (
        Refusal.TAG_KEY,
        lambda a, options: a.ec2.create_tags(
            Resources=[a.lab.running(MetadataOptions=options)], Tags=[{"Key": "Patch Group", "Value": "x"}]
        ),
        (IN_METADATA, {}),
    ),
    (
        Refusal.TAG_KEY,
        lambda a, key: a.ec2.modify_instance_metadata_options(
            InstanceId=a.lab.running(TagSpecifications=tagged(key)), **IN_METADATA
        ),
        KEYS,
    ),
    (Refusal.EBS_OPTIMIZED, lambda a, on: a.lab.run(InstanceType="t2.micro", EbsOptimized=on), (True, False)),
    (Refusal.EBS_OPTIMIZED, Account.restart_as, OLD_TYPE),
    (Refusal.TEMPLATE, lambda a, kind: a.group_of(InstanceType=kind), TYPES),
    (Refusal.TEMPLATE, Account.mixed, TYPES),
    (Refusal.TEMPLATE, lambda a, kind: a.update(LaunchTemplate=a.template(InstanceType=kind)), TYPES),
    (Refusal.TEMPLATE, lambda a, data: a.group_of(**data), ({"KeyName": "missing"}, {})),
    (
        Refusal.TEMPLATE,
        lambda a, name: a.group(
            LaunchTemplate=a.template(SecurityGroups=[name]),
            VPCZoneIdentifier=a.other_subnet if name == "other" else a.lab.three[0],
        ),
        ("other", "own"),
    ),
    (
        Refusal.TEMPLATE_INTERFACE,
        lambda a, nics: a.group_of(NetworkInterfaces=nics, SecurityGroupIds=[a.own]),
        INTERFACES,
    ),
    (Refusal.TEMPLATE_VPC, lambda a, name: a.group_of(SecurityGroupIds=[getattr(a, name)]), ("other", "own")),
    (
        Refusal.TEMPLATE_VPC,
        lambda a, name: a.update(
            LaunchTemplate=a.template(NetworkInterfaces=[{"DeviceIndex": 0, "Groups": [getattr(a, name)]}]),
            VPCZoneIdentifier=a.other_subnet,
        ),
        ("own", "other"),
    ),
    (Refusal.CONFIGURATION_KEY, lambda a, data: a.configuration(**data), ({"KeyName": "missing"}, {})),
    (Refusal.DESIRED_CAPACITY, lambda a, size: a.group(DesiredCapacity=size), (2, 1)),
    (Refusal.DESIRED_CAPACITY, lambda a, size: a.update(MinSize=1, DesiredCapacity=size), (0, 1)),
    (Refusal.BOUNDS, lambda a, size: a.group(MinSize=size), (2, 1)),
    (Refusal.BOUNDS, lambda a, size: a.update(MinSize=size), (2, 1)),
    (
        Refusal.SCHEDULED_CAPACITY,
        lambda a, size: a.scaling.put_scheduled_update_group_action(
            AutoScalingGroupName=a.group(),
            ScheduledActionName="a",
            Recurrence="0 0 1 1 *",
            MinSize=1,
            DesiredCapacity=size,
        ),
        (0, 1),
    ),
    (
        Refusal.HEARTBEAT,
        lambda a, seconds: a.scaling.put_lifecycle_hook(
            AutoScalingGroupName=a.group(), HeartbeatTimeout=seconds, **HOOK
        ),
        (7201, 7200),
    ),
    (
        Refusal.HEARTBEAT,
        lambda a, seconds: a.group(LifecycleHookSpecificationList=[{**HOOK, "HeartbeatTimeout": seconds}]),
        (29, 30),
    ),
    (Refusal.RULE_DESCRIPTION, lambda a, text: a.rule("authorize_security_group_ingress", text), TEXTS),
    (Refusal.RULE_DESCRIPTION, lambda a, size: a.rule("authorize_security_group_egress", "x" * size), (256, 255)),
    (Refusal.RULE_DESCRIPTION, lambda a, text: a.rule("update_security_group_rule_descriptions_ingress", text), TEXTS),
    (Refusal.GROUP_DESCRIPTION, lambda a, text: a.ec2.create_security_group(GroupName="new", Description=text), TEXTS),
    (Refusal.BALANCER_ZONES, lambda a, kind: a.balancer(1, Type=kind), ("application", "network")),
    (
        Refusal.BALANCER_ZONES,
        lambda a, zones: a.elb.set_subnets(LoadBalancerArn=a.balancer(3), Subnets=a.lab.three[:zones]),
        (1, 2),
    ),
]


@pytest.mark.parametrize(("refusal", "send", "values"), CASES, ids=[case[0].name for case in CASES])
def test_request_is_refused_and_look_alike_accepted(
    account: Account, refusal: Refusal, send: Callable[[Account, Any], object], values: tuple[Any, Any]
) -> None:
    wrong, sound = values
    message = refused(refusal.code, lambda: send(account, wrong))
    assert max(refusal.message.replace("}", "{").split("{"), key=len) in message
    send(account, sound)


def test_every_row_has_a_case() -> None:
    assert {refusal for refusal, _, _ in CASES} == set(Refusal)


@pytest.mark.parametrize("way", ["tag", "template", "configuration"])
def test_group_is_accepted_and_its_activity_fails(account: Account, way: str) -> None:
    optimized = {"InstanceType": "t2.micro", "EbsOptimized": True}
    request = {
        "tag": {
            "LaunchTemplate": account.template(MetadataOptions=IN_METADATA),
            "Tags": [{"Key": "team/name", "Value": "x", "PropagateAtLaunch": True}],
        },
        "template": {"LaunchTemplate": account.template(**optimized)},
        "configuration": {"LaunchConfigurationName": account.configuration(**optimized)},
    }
    name = account.group(DesiredCapacity=1, **request[way])  # type: ignore[arg-type]
    (activity,) = account.scaling.describe_scaling_activities(AutoScalingGroupName=name)["Activities"]
    reason = "'_index')" if way == "tag" else "supported configurations"
    assert activity["StatusCode"] == "Failed"
    assert activity["StatusMessage"].endswith(f"{reason}. Launching EC2 instance failed.")


def test_refused_update_changes_nothing(account: Account) -> None:
    name = account.group()

    def described() -> Any:
        return account.scaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])["AutoScalingGroups"]

    before = described()
    request = {"LaunchTemplate": account.template(KeyName="missing"), "MaxSize": 5, "DefaultCooldown": 7}
    refused("ValidationError", account.scaling.update_auto_scaling_group, AutoScalingGroupName=name, **request)
    assert described() == before
