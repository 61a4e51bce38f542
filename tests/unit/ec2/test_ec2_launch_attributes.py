"""Launches follow the root device, IMDS setting and boot mode of their AMI, and new AMIs inherit them."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from botocore.config import Config
from support.labs.api_lab import AMI, DEBIAN, Lab, cloud_lab, refused

from nomad_testkit.amis.export import exported
from nomad_testkit.downloads.source_images.catalogue import launch_attributes
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.stand_in import StandIn
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE, Run
from nomad_testkit.targets.embedded.imported import imported_images

UBUNTU, OWN = "ami-00000000000002404", "ami-000000000000000aa"
NOBLE, AMAZON_LINUX = "ubuntu/images/*noble-24.04-amd64-server-*", "al2023-ami-2023*-x86_64"
OF_NOBLE = {"RootDeviceName": "/dev/sda1", "ImdsSupport": "v2.0", "BootMode": "uefi-preferred"}
BIGGER = {"BlockDeviceMappings": [{"DeviceName": "/dev/sda1", "Ebs": {"VolumeSize": 30}}]}


@pytest.fixture
def lab() -> Iterator[Lab]:
    own = replace(DEBIAN, image_id=OWN, name="own", placeholder=True)
    with cloud_lab(images=(DEBIAN, own, LocalImage(UBUNTU, "noble", (), attributes=OF_NOBLE))) as served:
        served.machines.images |= {UBUNTU, OWN}
        yield served


def attributes(client: Any, image_id: str) -> dict[str, str]:
    (image,) = client.describe_images(ImageIds=[image_id])["Images"]
    return {name: image[name] for name in OF_NOBLE if name in image}


def last_host(lab: Lab) -> tuple[int, list[str], bool, int, bool]:
    """Return the root's size, the other volumes, whether tokens are required, the hop limit, and UEFI."""
    spec = [*lab.machines.specs.values()][-1]
    view = lab.view(spec.instance_id)
    return spec.root_volume_gib, list(spec.volumes), view.token_required, view.hop_limit, spec.uefi


def of_run(lab: Lab, stand_in: str, *names: str) -> Any:
    """Return the client of a run that has looked up AMIs with these names."""
    client = lab.client("ec2", config=Config(user_agent_extra=StandIn(stand_in, "run").product, proxies={}))
    for name in names:
        (image,) = client.describe_images(Owners=["amazon"], Filters=[{"Name": "name", "Values": [name]}])["Images"]
        assert image["ImageId"] == stand_in
    return client


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        (NOBLE, OF_NOBLE),
        ("ubuntu/images/*jammy-22.04-amd64-*", {"RootDeviceName": "/dev/sda1", "BootMode": "uefi-preferred"}),
        ("ubuntu/images/*noble-24.04-arm64-*", {**OF_NOBLE, "BootMode": "uefi"}),
        (AMAZON_LINUX, {**OF_NOBLE, "RootDeviceName": "/dev/xvda"}),
        ("al2023-ami-ecs-hvm-*", {"RootDeviceName": "/dev/xvda", "ImdsSupport": "v2.0"}),
        ("debian-12-amd64-*", {"RootDeviceName": "/dev/xvda"}),
        ("amzn2-ami-hvm-*", {"RootDeviceName": "/dev/xvda"}),
    ],
)
def test_catalogue_has_the_vendors_attributes(name: str, expected: dict[str, str]) -> None:
    assert launch_attributes(Lookup(("amazon",), (name,))) == expected


@pytest.mark.parametrize("way", ["instance", "template", "configuration", "spot", "fleet"])
def test_launch_follows_its_ami(lab: Lab, way: str) -> None:
    launch = {"ImageId": UBUNTU, "InstanceType": "t3.micro", **BIGGER}
    if way == "instance":
        lab.run("", **launch)
    elif way == "template":
        lab.group(lab.template(**launch), 1)
    elif way == "configuration":
        lab.autoscaling.create_launch_configuration(LaunchConfigurationName="old", **launch)
        sizes = {"MinSize": 1, "MaxSize": 1, "VPCZoneIdentifier": lab.three[0]}
        lab.autoscaling.create_auto_scaling_group(AutoScalingGroupName="old", LaunchConfigurationName="old", **sizes)
    elif way == "spot":
        lab.ec2.request_spot_instances(LaunchSpecification=launch)
    else:
        template = {"LaunchTemplateId": lab.template(**launch), "Version": "1"}
        lab.ec2.create_fleet(
            LaunchTemplateConfigs=[{"LaunchTemplateSpecification": template}],
            TargetCapacitySpecification={"TotalTargetCapacity": 1},
        )
    assert last_host(lab) == (30, [], True, 2, True)


def test_launch_overrides_the_defaults_of_its_ami(lab: Lab) -> None:
    instance = lab.run(ImageId=UBUNTU, InstanceType="t2.micro", MetadataOptions={"HttpTokens": "optional"})
    assert last_host(lab) == (8, [], False, 2, False)
    assert (instance["BootMode"], instance["CurrentInstanceBootMode"]) == ("uefi-preferred", "legacy-bios")
    lab.run("", **BIGGER)
    assert last_host(lab) == (8, ["/dev/sda1"], False, 1, False)


def test_new_amis_inherit_or_set_the_attributes(lab: Lab) -> None:
    made = lab.ec2.create_image(InstanceId=lab.running(ImageId=UBUNTU), Name="made", NoReboot=True)["ImageId"]
    copy = lab.ec2.copy_image(SourceImageId=UBUNTU, SourceRegion=lab.region, Name="copy")["ImageId"]
    (image,) = lab.ec2.describe_images(ImageIds=[AMI])["Images"]
    devices = [{**image["BlockDeviceMappings"][0], "DeviceName": "/dev/sda1"}]
    registered = lab.ec2.register_image(Name="registered", BlockDeviceMappings=devices, **OF_NOBLE)["ImageId"]
    assert [attributes(lab.ec2, one) for one in (made, copy, registered)] == [OF_NOBLE] * 3

    assert attributes(lab.ec2, AMI) == {"RootDeviceName": "/dev/xvda"}
    refused("InvalidParameterValue", lab.ec2.modify_image_attribute, ImageId=AMI, ImdsSupport={"Value": "v1.0"})
    lab.ec2.modify_image_attribute(ImageId=AMI, ImdsSupport={"Value": "v2.0"})
    assert lab.ec2.describe_image_attribute(ImageId=AMI, Attribute="imdsSupport")["ImdsSupport"] == {"Value": "v2.0"}
    lab.run()
    assert last_host(lab) == (8, [], True, 2, False)


@pytest.mark.parametrize(
    ("stand_in", "names", "expected"),
    [
        (OWN, [NOBLE], (30, [], True, 2, True)),
        (OWN, [NOBLE, AMAZON_LINUX], (8, ["/dev/sda1"], True, 2, True)),
        (OWN, [NOBLE, "nomad-*"], (8, ["/dev/sda1"], False, 1, False)),
        (AMI, [NOBLE], (8, ["/dev/sda1"], False, 1, False)),
    ],
    ids=["the kit's image", "two vendors", "an unknown AMI too", "an AMI under test"],
)
def test_stand_in_launches_like_what_was_looked_up(
    lab: Lab, stand_in: str, names: list[str], expected: tuple[Any, ...]
) -> None:
    run, data = of_run(lab, stand_in, *names), {"ImageId": stand_in, "InstanceType": "t3.micro", **BIGGER}
    template = run.create_launch_template(LaunchTemplateName="run", LaunchTemplateData=data)["LaunchTemplate"]
    (member,) = lab.group(template["LaunchTemplateId"], 1)["Instances"]
    assert last_host(lab) == expected
    # Terraform tells the root from other volumes by the AMI's description.
    assert attributes(run, stand_in)["RootDeviceName"] == lab.instance(member["InstanceId"])["RootDeviceName"]
    assert attributes(lab.ec2, stand_in) == {"RootDeviceName": "/dev/xvda"}


def test_stand_in_needs_the_architecture_that_was_asked_for(lab: Lab) -> None:
    arm = {"InstanceType": "t4g.micro", "MinCount": 1, "MaxCount": 1}
    lab.ec2.run_instances(ImageId=OWN, **arm)
    of_run(lab, AMI).run_instances(ImageId="ami-09730698a875f6abd", **arm)
    of_run(lab, AMI, NOBLE.replace("amd64", "arm64")).run_instances(ImageId=AMI, **arm)
    refused("InvalidParameterValue", of_run(lab, OWN, NOBLE).run_instances, ImageId=OWN, **arm)


def test_stored_ami_keeps_the_attributes(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path))
    monkeypatch.setattr(Run, "find", lambda _: SimpleNamespace(folder=tmp_path))
    target: Any = SimpleNamespace(client=lab.client, login_user=lambda _: "ubuntu", ec2=lab.machines)
    with exported(target, UBUNTU, run_id="nt-1", progress=print):
        (image,) = imported_images()
    assert OF_NOBLE.items() <= image.local().attributes.items()
