"""No night, teardown or command deletes an AMI that something can still launch."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import asdict
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from moto.ec2.models import ec2_backends
from support.command_line import call
from support.fakes.faulty_api import REFUSED, Failing, faults, refusal
from support.fakes.moto_account import REGION, launch, make_client, moto_account, of_run, snapshots, tag_list

from nomad_testkit.amis import keep
from nomad_testkit.amis.build import keep_image
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import IMAGE, expiry_tags
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.image_users import reason_to_spare
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.aws.target import AwsTarget, Choices
from nomad_testkit.targets.base import find_image, snapshots_of

pytestmark = pytest.mark.ci


ACCOUNT = "123456789012"
OTHER_AMI = "ami-0000000000000000f"


@pytest.fixture(autouse=True)
def aws(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setattr("nomad_testkit.sweep.lost_runs.SWEEP_SECONDS", 30.0)
    monkeypatch.setattr(AwsTarget, "teardown_seconds", 30.0)
    monkeypatch.setattr(account, "clients", lambda region, **_: make_client)
    monkeypatch.setattr(keep, "open_target", lambda *_, **__: nullcontext(SimpleNamespace(client=make_client)))
    with moto_account(monkeypatch):
        yield


def new_run() -> Run:
    run = Run.new()
    run.note({"target": {"name": "aws", **asdict(Choices(ACCOUNT, REGION, None, None, (), None, None, 60, {}))}})
    return run


def built(run: Run) -> str:
    """Create an AMI that has expired, as a build leaves it."""
    ec2 = make_client("ec2")
    ami = str(ec2.create_image(InstanceId=launch(make_client)[0], Name=run.run_id)["ImageId"])
    tags = {**of_run(run.run_id), **expiry_tags(-60), keep.NAME_TAG: "team", keep.ID_TAG: ami}
    ec2.create_tags(Resources=[ami, *snapshots_of(find_image(ec2, ami) or {})], Tags=tag_list(tags))
    run.journal.record(IMAGE, run.run_id)
    run.journal.created(IMAGE, run.run_id, ami)
    run.leave_up()
    return ami


def template(*images: str, name: str = "production", **more: Any) -> None:
    """Create a launch template with a version for each image."""
    ec2 = make_client("ec2")
    ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData={"ImageId": images[0]}, **more)
    for image in images[1:]:
        ec2.create_launch_template_version(LaunchTemplateName=name, LaunchTemplateData={"ImageId": image})


def by_parameter(reference: str, *values: str) -> None:
    for value in values:
        make_client("ssm").put_parameter(Name="/amis/nomad", Value=value, Type="String", Overwrite=True)
    template(f"resolve:ssm:{reference}")


def stopped_instance(ami: str) -> None:
    (instance,) = make_client("ec2").run_instances(ImageId=ami, MinCount=1, MaxCount=1)["Instances"]
    make_client("ec2").stop_instances(InstanceIds=[instance["InstanceId"]])


USERS: dict[str, Callable[[str], object]] = {
    "instance i-": stopped_instance,
    "launch template production": template,
    "launch template old": lambda ami: template(*[OTHER_AMI] * 20, ami, OTHER_AMI, name="old"),
    "launch configuration production": lambda ami: make_client("autoscaling").create_launch_configuration(
        LaunchConfigurationName="production", ImageId=ami, InstanceType="t3.micro"
    ),
}


@pytest.mark.parametrize("user", USERS)
def test_what_uses_an_ami(user: str) -> None:
    ami, unused = built(new_run()), built(new_run())
    USERS[user](ami)
    assert reason_to_spare(make_client, ami).startswith(f"it is used by {user}")
    assert reason_to_spare(make_client, unused) == ""


@pytest.mark.parametrize(
    ("reference", "used"),
    [
        ("/amis/nomad", "ami-2"),
        ("/amis/nomad:1", "ami-1"),
        (f"arn:aws:ssm:{REGION}:{ACCOUNT}:parameter/amis/nomad", "ami-2"),
        ("/amis/gone", None),
    ],
)
def test_a_template_uses_the_ami_in_its_parameter(reference: str, used: str | None) -> None:
    by_parameter(reference, "ami-1", "ami-2")
    assert [ami for ami in ("ami-1", "ami-2") if reason_to_spare(make_client, ami)] == ([used] if used else [])


def test_a_group_uses_the_ami_of_an_override(monkeypatch: pytest.MonkeyPatch) -> None:
    policy = {"LaunchTemplate": {"Overrides": [{"InstanceType": "t3.micro"}, {"ImageId": "ami-1"}]}}
    groups = [{"AutoScalingGroupName": "mixed", "MixedInstancesPolicy": policy}]  # moto drops an override's ImageId
    monkeypatch.setattr("nomad_testkit.sweep.image_users.all_scaling_groups", Mock(return_value=groups))
    assert reason_to_spare(make_client, "ami-1") == "it is used by auto scaling group mixed"


@pytest.mark.parametrize("operation", ["DescribeLaunchTemplateVersions", "DescribeLaunchConfigurations"])
def test_an_ami_is_spared_if_a_listing_fails(operation: str) -> None:
    template(OTHER_AMI)
    with faults(make_client, Failing(refusal(*REFUSED), only=operation)):
        assert reason_to_spare(make_client, "ami-1").startswith("it may be in use: what launches it cannot be listed")


def next_night(ami: str, run: Run) -> str:
    said: list[str] = []
    amis = keep.NightlyAmis(Settings(), "team", said.append)
    amis.delete(*amis.every())
    return "\n".join(said)


def command(words: str) -> Callable[[str, Run], str]:
    def run_it(ami: str, run: Run) -> str:
        result = call(*words.format(ami=ami, run=run.run_id).split())
        assert result.exit_code == (1 if find_image(make_client("ec2"), ami) else 0), result.output
        return result.output

    return run_it


EXPIRED = f"sweep --expired --region {REGION} --aws-account {ACCOUNT}"
WAYS = {"night": next_night} | {words: command(words) for words in ("ami delete {ami}", "down {run}", "sweep", EXPIRED)}


@pytest.mark.parametrize("way", WAYS)
def test_an_ami_and_its_snapshots_stay_until_no_template_names_it(way: str) -> None:
    ec2, ami = make_client("ec2"), built(run := new_run())
    own = set(snapshots_of(find_image(ec2, ami) or {}))
    template(ami)
    calls = Failing()
    with faults(make_client, calls):
        assert "is not deleted, since it is used by launch template production" in WAYS[way](ami, run)
    assert "DeleteSnapshot" not in calls.calls
    assert (bool(find_image(ec2, ami)), own & snapshots(make_client)) == (True, own)
    ec2.delete_launch_template(LaunchTemplateName="production")
    WAYS[way](ami, run)
    assert (find_image(ec2, ami), own & snapshots(make_client)) == (None, set())


@pytest.mark.parametrize("words", ["sweep", EXPIRED])
def test_a_sweep_destroys_a_cluster_before_its_ami(words: str) -> None:
    build, cluster = sorted((new_run(), new_run()), key=lambda run: run.run_id)
    ami = built(build)
    ec2_backends[ACCOUNT][REGION].amis[ami].creation_date -= timedelta(hours=1)
    tags = tag_list({**of_run(cluster.run_id), **expiry_tags(-60)})
    template(ami, TagSpecifications=[{"ResourceType": "launch-template", "Tags": tags}])
    command(words)(ami, build)
    assert (find_image(make_client("ec2"), ami), Run.every()) == (None, [])


def test_a_copy_with_all_tags_is_not_deleted_with_a_kept_ami() -> None:
    ec2, ami = make_client("ec2"), built(run := new_run())
    keep_image(ec2, ami, run.run_id)
    copy = ec2.copy_image(SourceImageId=ami, SourceRegion=REGION, Name="production")["ImageId"]
    ec2.create_tags(Resources=[copy], Tags=(find_image(ec2, ami) or {})["Tags"])
    assert call("ami", "delete", ami).exit_code == 0
    assert (find_image(ec2, ami), bool(find_image(ec2, copy))) == (None, True)
