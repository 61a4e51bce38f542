"""On a kernel that protects less, nothing boots that could harm the machine or reach its other users."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from support.labs.ec2_box import Box

from nomad_testkit.amis.build import built
from nomad_testkit.ec2 import handle
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import Ec2Error, PreflightError, UsageError
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded import target as embedded
from nomad_testkit.targets.embedded.target import EmbeddedTarget

pytestmark = pytest.mark.ci

CONSENT = "set nomad_trust_images = true"


@pytest.fixture(scope="module", autouse=True)
def _without_own_user_ids() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        for module in (handle, embedded):
            patch.setattr(module, "missing_isolation", lambda *folders: "a tmpfs cannot be mounted with other owners")
        yield


@pytest.fixture(scope="module")
def said() -> list[str]:
    return []


@pytest.fixture(scope="module")
def target(said: list[str]) -> Iterator[EmbeddedTarget]:
    with EmbeddedTarget.open(Settings(), progress=said.append) as opened:
        yield opened


def run(target: EmbeddedTarget, ami: str) -> str:
    started = target.client("ec2").run_instances(ImageId=ami, InstanceType="t3.micro", MinCount=1, MaxCount=1)
    return str(started["Instances"][0]["InstanceId"])


def test_the_bundled_ami_boots_and_an_image_of_its_host_does_not(
    target: EmbeddedTarget, said: list[str], tmp_path: Path
) -> None:
    assert any(line.startswith("root on its hosts is root on this machine") for line in said)
    box = Box(target.ec2, run(target, target.own_image), tmp_path / "no-key")
    box.await_state("running")
    image = box.api.create_image(InstanceId=box.instance_id, Name="changed", NoReboot=True)["ImageId"]
    box.await_image(image)
    box.api.terminate_instances(InstanceIds=[box.instance_id], SkipOsShutdown=True)
    with pytest.raises(ClientError, match=CONSENT):
        run(target, image)


def test_no_request_launches_another_image(target: EmbeddedTarget, debian: LocalImage) -> None:
    ec2, groups = target.client("ec2"), target.client("autoscaling")
    before = ec2.describe_instances()["Reservations"]
    copy = ec2.copy_image(SourceImageId=debian.image_id, SourceRegion=target.region, Name="copy")["ImageId"]
    data = {"ImageId": debian.image_id, "InstanceType": "t3.micro"}
    ec2.create_launch_template(LaunchTemplateName="other", LaunchTemplateData=data)
    template = {"LaunchTemplateName": "other", "Version": "1"}
    group = {"AutoScalingGroupName": "other", "MinSize": 1, "MaxSize": 1, "AvailabilityZones": [f"{target.region}a"]}
    for launch in (
        lambda: run(target, debian.image_id),
        lambda: run(target, copy),
        lambda: ec2.run_instances(LaunchTemplate=template, MinCount=1, MaxCount=1),
        lambda: ec2.request_spot_instances(LaunchSpecification=data),
        lambda: groups.create_auto_scaling_group(LaunchTemplate=template, **group),
    ):
        with pytest.raises(ClientError, match=CONSENT):
            launch()
    assert len(ec2.describe_instances()["Reservations"]) == len(before)


def test_a_build_is_refused_before_packer_runs(target: EmbeddedTarget) -> None:
    refused = pytest.raises(UsageError, match=f"^a build is refused: .*{CONSENT}")
    with refused, built(Settings(), target=target, progress=print):
        pass


@pytest.mark.parametrize("setting", ["nomad_ami", "nomad_from_ami"])
def test_a_named_ami_is_refused_before_the_cloud_starts(setting: str, debian: LocalImage) -> None:
    refused = pytest.raises(UsageError, match=f"^{debian.image_id} is refused: .*{CONSENT}")
    settings = Settings.load(options={setting: debian.image_id})
    with refused, EmbeddedTarget.open(settings, progress=print):
        pass


def test_with_the_consent_any_image_boots(debian: LocalImage, tmp_path: Path) -> None:
    with EmbeddedTarget.open(Settings(ami=debian.image_id, trust_images=True), progress=print) as trusting:
        assert trusting.boots_any_image
        Box(trusting.ec2, run(trusting, debian.image_id), tmp_path / "no-key").await_state("running")


def test_no_cloud_starts_that_other_users_could_reach(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handle, "missing_filter", lambda: "nftables cannot create a table with an owner")
    with pytest.raises(PreflightError, match=r"use Linux 5\.12"), EmbeddedTarget.open(Settings(), progress=print):
        pass
    with pytest.raises(Ec2Error, match=r"any user of this machine would reach the hosts.*use Linux 5\.12"):
        handle.EmbeddedEc2.start(region="us-east-1", images=[])
