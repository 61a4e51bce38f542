"""Deploying and sweeping over HTTP, with botocore's own retries: answers are lost, empty or refused, and come late.

AWS's parts learn of a change at different times (https://docs.aws.amazon.com/ec2/latest/devguide/eventual-consistency.html).
"""

import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import requests
from click.testing import CliRunner
from moto.autoscaling.exceptions import AutoscalingClientError
from moto.autoscaling.models import AutoScalingBackend
from moto.iam.exceptions import NotFoundException
from moto.iam.models import IAMBackend
from support.fakes.fake_clock import Clock
from support.fakes.moto_account import (
    OTHER,
    PUBLIC_KEY,
    REGION,
    RUN,
    Client,
    RunInAccount,
    an_image,
    launch,
    moto_server,
    of_run,
    security_group,
    snapshots,
    tag_list,
)
from support.fakes.scripted_aws import (
    CLOSE,
    DELAY,
    LOSE,
    THROTTLE,
    UNAVAILABLE,
    WEB_PAGE,
    Answer,
    Call,
    ScriptedAws,
    ec2_answer,
    ec2_error,
    first,
    scripted_aws,
    until,
)

from nomad_testkit.cli import main
from nomad_testkit.errors import DeployError, TeardownError
from nomad_testkit.provision.apply import apply
from nomad_testkit.provision.modules.plan import instance_plan
from nomad_testkit.runs.journal import Journal
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.targets.aws.account import clients
from nomad_testkit.targets.network import Network, Subnet
from nomad_testkit.wait import Deadline

pytestmark = pytest.mark.ci


NOT_YET = ec2_error("InvalidInstanceID.NotFound", "The instance ID does not exist", 400)
LIMIT = 600


def as_aws_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the server refuse what AWS refuses the second time: moto makes a group twice, and ends a removal in a 500."""
    create, remove = AutoScalingBackend.create_auto_scaling_group, IAMBackend.remove_role_from_instance_profile

    def create_once(self: Any, name: str, *arguments: Any, **more: Any) -> Any:
        if name in self.autoscaling_groups:
            raise AutoscalingClientError("AlreadyExists", f"A group with the name {name} already exists")
        return create(self, name, *arguments, **more)

    def remove_once(self: Any, profile_name: str, role_name: str) -> None:
        if self.get_role(role_name) not in self.get_instance_profile(profile_name).roles:
            raise NotFoundException(f"The role {role_name} is not in {profile_name}")
        remove(self, profile_name, role_name)

    monkeypatch.setattr(AutoScalingBackend, "create_auto_scaling_group", create_once)
    monkeypatch.setattr(IAMBackend, "remove_role_from_instance_profile", remove_once)


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with pytest.MonkeyPatch.context() as monkeypatch, moto_server() as url:
        as_aws_answers(monkeypatch)
        yield url


@pytest.fixture
def api(server: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIAIOSFODNN7EXAMPLE")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "nobodys")
    for interval in ("targets.aws.errors.INTERVAL", "sweep.destroy.INTERVAL", "sweep.destroy.LONGEST"):
        monkeypatch.setattr(f"nomad_testkit.{interval}", 0.0)
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.0)
    requests.post(f"{server}/moto-api/reset", timeout=60).raise_for_status()
    return server


@pytest.fixture
def run(api: str, journal: Journal) -> RunInAccount:
    return RunInAccount(clients(REGION, endpoint_url=api), journal)


def swept(
    run: RunInAccount, answer: Answer, *, journal: Journal | None = None, clock: Clock | None = None
) -> tuple[list[str], ScriptedAws]:
    """Sweep the run where some calls are answered otherwise; return what was destroyed, and the calls."""
    deadline = Deadline.after(LIMIT, clock=clock or Clock())
    with scripted_aws(answer, run.client("ec2").meta.endpoint_url) as aws:
        return sweep(clients(REGION, endpoint_url=aws.url), RUN, journal, deadline=deadline), aws


def states(run: RunInAccount) -> list[str]:
    reservations = run.client("ec2").describe_instances()["Reservations"]
    return [instance["State"]["Name"] for reservation in reservations for instance in reservation["Instances"]]


def volume(run: RunInAccount) -> str:
    ec2 = run.client("ec2")
    zone = ec2.describe_availability_zones()["AvailabilityZones"][0]["ZoneName"]
    marked = [{"ResourceType": "volume", "Tags": tag_list(of_run())}]
    return str(ec2.create_volume(AvailabilityZone=zone, Size=1, TagSpecifications=marked)["VolumeId"])


# -- faults of single calls


@pytest.mark.parametrize("fault", [LOSE, CLOSE, UNAVAILABLE, THROTTLE, DELAY])
def test_a_deployment_survives_a_fault_of_every_first_call(api: str, run: RunInAccount, fault: str) -> None:
    steps = run.plan()
    with scripted_aws(first(fault), api) as proxy:
        apply(steps, clients(REGION, endpoint_url=proxy.url), run.journal)
    assert {step.creates.name for step in steps.steps if step.creates} == {entry.name for entry in run.journal.left()}
    assert all(entry.id for entry in run.journal.left())
    created = {"ImportKeyPair", "CreateRole", "CreateInstanceProfile", "CreateSecurityGroup", "CreateLaunchTemplate"}
    assert created | {"CreateAutoScalingGroup", "AddRoleToInstanceProfile"} <= {action for action, _ in proxy.answered}
    groups = [group["GroupName"] for group in run.client("ec2").describe_security_groups()["SecurityGroups"]]
    assert len(groups) == len(set(groups)) == 3  # the default one, and one of each group
    assert len(states(run)) == 2


@pytest.mark.parametrize("fault", [LOSE, CLOSE, UNAVAILABLE, WEB_PAGE])
def test_a_sweep_survives_a_fault_of_every_first_call(api: str, run: RunInAccount, fault: str) -> None:
    run.apply()
    with scripted_aws(first(fault), api) as proxy:
        destroyed = run.sweep(120, through=clients(REGION, endpoint_url=proxy.url))
    assert (run.listed(), run.journal.left()) == ([], [])
    assert len(destroyed) == len(set(destroyed))
    deleted = {"DeleteRole", "DeleteSecurityGroup", "RemoveRoleFromInstanceProfile"}
    assert deleted <= {action for action, _ in proxy.answered}


NAME = f"nomad-example-server-{RUN}"
TAGS = tag_list(of_run(OTHER))
SOMEBODY_ELSES: dict[str, Callable[[Client], object]] = {
    "security group without a tag": lambda client: security_group(client, NAME),
    "security group of another run": lambda client: security_group(client, NAME, of_run(OTHER)),
    "launch template": lambda client: client("ec2").create_launch_template(
        LaunchTemplateName=NAME, LaunchTemplateData={"InstanceType": "t3.micro"}
    ),
    "IAM role": lambda client: client("iam").create_role(RoleName=NAME, AssumeRolePolicyDocument="{}", Tags=TAGS),
    "instance profile": lambda client: client("iam").create_instance_profile(InstanceProfileName=NAME),
    "key pair": lambda client: client("ec2").create_key_pair(KeyName=f"nomad-testkit-{RUN}"),
}


@pytest.mark.parametrize("kind", SOMEBODY_ELSES)
def test_somebody_elses_of_the_same_name_stays_an_error(run: RunInAccount, kind: str) -> None:
    SOMEBODY_ELSES[kind](run.client)
    with pytest.raises(DeployError, match=r"Duplicate|AlreadyExists") as caught:
        run.apply()
    assert "not belong to run nt-20260314-ab12cd" in str(caught.value)


# -- what AWS tells or does late


def test_an_instance_that_cannot_be_terminated_yet_is_terminated_later(run: RunInAccount) -> None:
    launch(run.client, of_run(), 2)
    clock = Clock()
    swept(run, until(clock, 60, {"TerminateInstances": NOT_YET}), clock=clock)
    assert states(run) == ["terminated"] * 2


def test_an_instance_that_aws_does_not_show_yet_is_found_by_its_journal(api: str, run: RunInAccount) -> None:
    """Ctrl-C comes while AWS launches it."""

    def interrupt(call: Call) -> None:
        if call.action == "RunInstances":
            os.kill(os.getpid(), signal.SIGINT)

    (subnet,) = run.client("ec2").describe_subnets()["Subnets"][:1]
    steps = instance_plan(
        run_id=RUN,
        network=Network(
            subnet["VpcId"], (Subnet(subnet["SubnetId"], subnet["AvailabilityZone"], subnet["CidrBlock"]),)
        ),
        image_id=an_image(run.client),
        instance_type="t3.micro",
        public_key=PUBLIC_KEY,
        inbound_cidrs=["192.0.2.0/24"],
    )
    with scripted_aws(interrupt, api) as aws, pytest.raises(KeyboardInterrupt):
        apply(steps, clients(REGION, endpoint_url=aws.url), run.journal)
    clock = Clock()
    hidden = {"DescribeInstances": ec2_answer("DescribeInstances", "<reservationSet/>"), "TerminateInstances": NOT_YET}
    destroyed, _ = swept(run, until(clock, 120, hidden), journal=run.journal, clock=clock)
    assert states(run) == ["terminated"]
    assert [line.partition(" ")[0] for line in destroyed].count("instance") == 1
    assert (run.left(), run.journal.left()) == ([], [])


@pytest.mark.parametrize(
    ("action", "code"),
    [
        ("DeleteSecurityGroup", "DependencyViolation"),
        ("DeleteSecurityGroup", "InvalidGroup.InUse"),
        ("DeleteSnapshot", "InvalidSnapshot.InUse"),
        ("DeleteVolume", "VolumeInUse"),
    ],
)
def test_what_is_in_use_for_minutes_is_deleted_afterwards(run: RunInAccount, action: str, code: str) -> None:
    ec2 = run.client("ec2")
    security_group(run.client, "web", of_run())
    volume(run)
    (instance,) = launch(run.client)
    # Its snapshot lacks the tag, and is only known as long as the image is there.
    image = ec2.create_image(InstanceId=instance, Name="web")["ImageId"]
    ec2.create_tags(Resources=[image], Tags=tag_list(of_run()))
    before = len(snapshots(run.client))
    clock = Clock()
    _, aws = swept(run, until(clock, 200, {action: ec2_error(code, "in use", 400)}), clock=clock)
    assert aws.count(action) > 2
    assert (run.left(), len(snapshots(run.client))) == ([], before - 1)


def test_a_volume_that_still_counts_as_attached_is_found(run: RunInAccount) -> None:
    """It outlives its instance, whose end AWS tells first."""
    tag = f"<tagSet><item><key>nomad-testkit-run</key><value>{RUN}</value></item></tagSet>"
    attached = f"<item><volumeId>{volume(run)}</volumeId><status>in-use</status>{tag}</item>"

    def answer(call: Call) -> tuple[int, str] | None:
        if call.action != "DescribeVolumes" or call.before > 2:
            return None
        shown = attached if "in-use" in call.parameters.values() else ""
        return ec2_answer(call.action, f"<volumeSet>{shown}</volumeSet>")

    swept(run, answer)
    assert run.left() == []


def test_what_stays_in_use_is_named_with_the_reason(run: RunInAccount) -> None:
    security_group(run.client, "web", of_run())
    clock, in_use = Clock(), ec2_error("DependencyViolation", "resource sg-1 has a dependent object", 400)
    with pytest.raises(TeardownError, match=r"(?s)left:\n  - security group web .*refused:.*has a dependent object"):
        swept(run, until(clock, 2 * LIMIT, {"DeleteSecurityGroup": in_use}, a_call=10), clock=clock)


def test_a_group_that_aws_is_deleting_is_awaited(run: RunInAccount) -> None:
    """AWS refuses every other call for it."""
    clock, refused = Clock(), ec2_error("ValidationError", "AutoScalingGroup by name web is pending delete", 400)
    going = (
        "<DescribeAutoScalingGroupsResult><AutoScalingGroups><member><AutoScalingGroupName>web</AutoScalingGroupName>"
        f"<Status>Delete in progress</Status><Tags><member><Key>nomad-testkit-run</Key><Value>{RUN}</Value></member>"
        "</Tags></member></AutoScalingGroups></DescribeAutoScalingGroupsResult>"
    )
    answers = {
        "DescribeAutoScalingGroups": ec2_answer("DescribeAutoScalingGroups", going),
        "DeleteAutoScalingGroup": refused,
        "SuspendProcesses": refused,
    }
    _, aws = swept(run, until(clock, 100, answers), clock=clock)
    assert clock.now > 100
    assert aws.count("DeleteAutoScalingGroup") == 0


# -- answers with nothing in them, and none from a region


@pytest.mark.parametrize(
    ("action", "inside"),
    [
        ("DescribeImages", "<imagesSet/>"),
        ("DescribeImages", ""),
        ("DeregisterImage", ""),
        ("DeregisterImage", "<requestId>1</requestId><return>true</return>"),
        ("DescribeSnapshots", "<snapshotSet/>"),
        ("DescribeSnapshots", ""),
    ],
)
def test_an_answer_with_nothing_in_it_does_not_stop_a_sweep(run: RunInAccount, action: str, inside: str) -> None:
    """The first answer about an image by its id is empty, or that to its deregistration, which is done then."""
    ec2 = run.client("ec2")
    (instance,) = launch(run.client)
    image = ec2.create_image(InstanceId=instance, Name="web")["ImageId"]
    ec2.create_tags(Resources=[image], Tags=tag_list(of_run()))
    by_id = {"DescribeImages": "ImageId.1", "DescribeSnapshots": "SnapshotId.1", "DeregisterImage": "ImageId"}

    def answer(call: Call) -> tuple[int, str] | None:
        if call.action != action or by_id[action] not in call.parameters:
            return None
        if action == "DeregisterImage":
            ec2.deregister_image(ImageId=image)
        return ec2_answer(action, inside)

    destroyed, aws = swept(run, answer)
    assert any(image in line for line in destroyed)
    assert aws.count(action) > 0


@pytest.mark.parametrize("code", ["UnauthorizedOperation", "AuthFailure", "OptInRequired"])
def test_a_region_that_may_not_be_asked_does_not_end_a_sweep(api: str, code: str) -> None:
    def answer(call: Call) -> tuple[int, str] | None:
        denied = call.region == "eu-west-1" and call.service == "ec2"
        return ec2_error(code, "with an explicit deny in a service control policy") if denied else None

    allowed = clients("eu-west-2", endpoint_url=api)
    planted = security_group(allowed, "lost", of_run("nt-20200101-ab12cd"))
    with scripted_aws(answer, api) as aws:
        arguments = ["sweep", "--older-than", "1h", "--endpoint-url", aws.url, "--region", "eu-west-1"]
        arguments += ["--aws-account", "123456789012"]
        done = CliRunner().invoke(main, [*arguments, "--region", "eu-west-2"])
        only = CliRunner().invoke(main, arguments)
    assert done.exit_code == 1
    assert f"eu-west-1 could not be searched for lost runs: {code}: with an explicit deny" in done.output
    assert "nt-20200101-ab12cd is destroyed: 1 resources" in done.output
    assert "1 of 2 regions could not be searched" in done.output
    groups = allowed("ec2").describe_security_groups()["SecurityGroups"]
    assert planted not in [group["GroupId"] for group in groups]
    assert only.exit_code == 1
    assert "there is nothing to destroy" not in only.output
