"""Applying and sweeping against moto's own backends: what is created, what is tried again, and what is not touched."""

import re
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ReadTimeoutError
from support.fakes.faulty_api import REFUSED, THROTTLED, Failing, faults, refusal
from support.fakes.moto_account import (
    OTHER,
    REGION,
    RUN,
    RunInAccount,
    an_image,
    launch,
    of_run,
    security_group,
    snapshots,
    tag_list,
)

from nomad_testkit.errors import DeployError, TeardownError, UsageError
from nomad_testkit.provision.apply import Plan, apply
from nomad_testkit.runs.journal import Journal
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.targets.aws.errors import retry_transient
from nomad_testkit.targets.base import instances
from nomad_testkit.wait import Deadline

pytestmark = pytest.mark.ci


LOST = ReadTimeoutError(endpoint_url="https://ec2.invalid")
INVALID = "You must use a valid fully-formed launch template."
TEMPLATES = [f"launch template nomad-example-{side}-{RUN}" for side in ("client", "server")]


def test_applies_and_sweeps_everything(run: RunInAccount) -> None:
    outputs = run.apply(zones=3, num_servers=3, num_clients=6)
    assert outputs["num_servers"] == outputs["num_nomad_servers"] == 3
    assert outputs["num_clients"] == 6
    assert outputs["aws_region"] == REGION
    assert outputs["security_group_id_servers"].startswith("sg-")
    assert outputs["iam_role_arn_clients"].endswith(f"role/nomad-example-client-{RUN}")
    assert outputs["nomad_servers_cluster_tag_value"] == f"auto-join-{RUN}"
    assert [host.group for host in instances(run.client, RUN)] == ["clients"] * 6 + ["servers"] * 3
    assert len(run.left()) == 2 + 9 + 2 + 2 + 2 + 2 + 1
    assert [entry.id is not None for entry in run.journal.left()] == [True] * 11

    destroyed = run.sweep()

    assert run.left() == []
    assert instances(run.client, RUN) == []
    assert {host.state for host in instances(run.client, RUN, terminated=True)} == {"terminated"}
    assert run.journal.left() == []
    assert f"security group nomad-example-server-{RUN}" in " ".join(destroyed)
    assert run.sweep() == []


def test_deletes_images_with_their_snapshots(run: RunInAccount) -> None:
    ec2 = run.client("ec2")
    source = an_image(run.client)
    (instance,) = launch(run.client)

    def image(name: str, *marked: str, run_id: str = RUN) -> str:
        made = str(ec2.create_image(InstanceId=instance, Name=name)["ImageId"])
        devices = ec2.describe_images(ImageIds=[made])["Images"][0]["BlockDeviceMappings"]
        ids = {"image": made, "snapshot": devices[0]["Ebs"]["SnapshotId"]}
        ec2.create_tags(Resources=[ids[kind] for kind in marked], Tags=tag_list(of_run(run_id)))
        return made

    kept = image(f"web-{OTHER}-1", "image", "snapshot", run_id=OTHER)
    image("web", "image", "snapshot")
    image("web without a tag on its snapshot", "image")
    image(f"web-{RUN}-20260314", "snapshot")  # as Packer leaves one that is killed before it tags the image
    before = snapshots(run.client)
    assert len(run.left(untagged_images=True)) == 3 + 2
    run.journal.record("AMI", f"web-{RUN}")

    destroyed = run.sweep()

    assert run.left(untagged_images=True) == []
    assert len([one for one in destroyed if one.startswith("AMI ")]) == 3
    assert len([one for one in destroyed if one.startswith("snapshot ")]) == 3
    assert [one["ImageId"] for one in ec2.describe_images(Owners=["self"])["Images"]] == [source, kept]
    assert len(before - snapshots(run.client)) == 3


def test_touches_nothing_of_others(run: RunInAccount, tmp_path: Path) -> None:
    other = RunInAccount(run.client, Journal(tmp_path / "other.jsonl"), OTHER)
    other.apply()
    before = other.left()
    assert before
    # What bears the run's name, or stands in its journal, and still is somebody else's: it lacks the tag.
    run.client("iam").create_role(RoleName=f"mine-{RUN}", AssumeRolePolicyDocument="{}")
    group = security_group(run.client, f"mine-{RUN}")
    run.journal.record("security group", f"mine-{RUN}")
    run.journal.created("security group", f"mine-{RUN}", group)
    run.journal.record("IAM role", f"mine-{RUN}")

    assert run.sweep() == []

    assert other.left() == before
    assert run.client("iam").get_role(RoleName=f"mine-{RUN}")["Role"]["RoleName"] == f"mine-{RUN}"
    assert run.client("ec2").describe_security_groups(GroupIds=[group])["SecurityGroups"][0]["GroupId"] == group


def test_sweeps_each_half_of_a_plan(run: RunInAccount) -> None:
    whole = run.plan()
    for count in range(10):  # the servers; what comes after them is of the same kinds
        run.apply(Plan(whole.run_id, whole.steps[:count]))
        run.sweep()
        assert run.left() == [], f"after {count} steps"


def test_goes_on_after_a_refusal_and_reports_it(run: RunInAccount) -> None:
    run.apply()
    error = refusal(*REFUSED)
    with faults(run.client, Failing(error, error, only="DeleteLaunchTemplate")), pytest.raises(TeardownError) as caught:
        run.sweep()
    assert all(name in str(caught.value) for name in TEMPLATES)
    assert "UnauthorizedOperation: not you" in str(caught.value)
    assert "security group" not in str(caught.value)
    assert sorted(run.left()) == TEMPLATES
    assert len(run.sweep()) == 2
    assert run.left() == []


def test_one_protected_instance_does_not_save_the_others(run: RunInAccount, monkeypatch: pytest.MonkeyPatch) -> None:
    ids, ec2 = launch(run.client, of_run(), 3), run.client("ec2")
    terminate = ec2.terminate_instances

    def whole(**arguments: Any) -> Any:
        """Refuse the whole call, as AWS does; moto ends the instances that come before the protected one."""
        if ids[1] in arguments["InstanceIds"]:
            raise refusal("OperationNotPermitted", "protected", "TerminateInstances")
        return terminate(**arguments)

    monkeypatch.setattr(ec2, "terminate_instances", whole)
    with pytest.raises(TeardownError) as caught:
        run.sweep(20, journal=False)
    assert [instance.instance_id for instance in instances(run.client, RUN)] == [ids[1]]
    assert f"left:\n  - instance {ids[1]}\nrefused:" in str(caught.value)


def test_suspends_a_group_before_its_instances_end(run: RunInAccount) -> None:
    """Otherwise it starts new ones in their place."""
    run.apply()
    order: list[str] = []
    with faults(run.client, lambda operation, carried_out: order.append(operation) if carried_out else None):
        run.sweep()
    for number, one in enumerate(order):
        before = order[:number].count
        if one == "DeleteAutoScalingGroup":
            assert before("SuspendProcesses") > before("DeleteAutoScalingGroup")
        if one == "TerminateInstances":
            assert before("SuspendProcesses") == 2


@pytest.mark.parametrize("run_id", ["", "*", "nt-?", "NT-1", "-a", "a\n", "x" * 21])
def test_refuses_a_run_id_that_could_match_others(run: RunInAccount, run_id: str) -> None:
    for use in (
        lambda: sweep(run.client, run_id, None, deadline=Deadline.after(5)),
        lambda: instances(run.client, run_id),
        RunInAccount(run.client, run.journal, run_id).plan,
    ):
        with pytest.raises(
            UsageError, match=f"the run id is {re.escape(repr(run_id))}; expected 1 to 20 small letters"
        ):
            use()


def test_a_refused_step_is_named_and_journaled(run: RunInAccount) -> None:
    refused = Failing(refusal(*REFUSED), only="CreateLaunchTemplate")
    with faults(run.client, refused), pytest.raises(DeployError) as caught:
        run.apply()
    assert str(caught.value) == (
        "the step 'servers: launch template' was refused: ec2 CreateLaunchTemplate of the launch template "
        f"nomad-example-server-{RUN} answered UnauthorizedOperation: not you"
    )
    entry = run.journal.entries()[-1]
    assert (entry.kind, entry.id, entry.destroyed) == ("launch template", None, True)
    run.sweep()
    assert run.left() == []


def test_a_deadline_ends_a_deployment(run: RunInAccount) -> None:
    with pytest.raises(DeployError, match="no time was left for the step 'key pair'"):
        apply(run.plan(), run.client, run.journal, deadline=Deadline.after(0))
    assert run.journal.left() == []


def test_a_full_disk_does_not_keep_resources_alive(run: RunInAccount, monkeypatch: pytest.MonkeyPatch) -> None:
    run.apply()

    def full(*args: Any) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(run.journal, "_write", full)
    run.sweep()
    assert run.left() == []


def test_every_throttled_call_is_made_again(run: RunInAccount) -> None:
    steps = run.plan()
    throttled = Failing(refusal(*THROTTLED))
    with faults(run.client, throttled):
        run.apply(steps)
        run.sweep()
    assert run.listed() == []
    assert {"CreateRole", "CreateAutoScalingGroup", "DeleteRole", "DeleteSecurityGroup"} <= throttled.calls.keys()
    assert min(throttled.calls.values()) >= 2


@pytest.mark.parametrize(
    ("operation", "code", "message"),
    [
        ("AuthorizeSecurityGroupIngress", "InvalidGroup.NotFound", "The security group 'sg-1' does not exist"),
        ("PutRolePolicy", "NoSuchEntity", "The role with name nomad cannot be found."),
        ("AddRoleToInstanceProfile", "NoSuchEntity", "Instance Profile nomad cannot be found."),
        ("CreateAutoScalingGroup", "ValidationError", "Invalid IAM Instance Profile name"),
        ("CreateAutoScalingGroup", "ValidationError", f"{INVALID} The key pair 'nomad' does not exist"),
    ],
)
def test_what_aws_does_not_know_everywhere_yet_is_asked_for_again(
    run: RunInAccount, operation: str, code: str, message: str
) -> None:
    not_yet = Failing(refusal(code, message), only=operation)
    with faults(run.client, not_yet):
        run.apply()
    assert not_yet.calls[operation] >= 2
    run.sweep()


def test_a_template_that_no_wait_helps_is_refused_at_once(run: RunInAccount) -> None:
    error = refusal("ValidationError", f"{INVALID} The image id '[ami-0abc]' does not exist")
    refused = Failing(error, only="CreateAutoScalingGroup")
    with faults(run.client, refused), pytest.raises(DeployError, match=r"image id '\[ami-0abc\]' does not exist"):
        run.apply()
    assert refused.calls == {"CreateAutoScalingGroup": 1}


def test_a_creation_without_an_answer_is_not_made_twice(run: RunInAccount, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.sweep.destroy.SHOWN_SECONDS", 1.0)
    lost = Failing(LOST, only="CreateLaunchTemplate", carried_out=True)
    with (
        faults(run.client, lost),
        pytest.raises(DeployError, match=r"CreateLaunchTemplate of the launch template \S+ answered ReadTimeoutError"),
    ):
        run.apply()
    assert lost.calls == {"CreateLaunchTemplate": 1}
    assert "launch template" in " ".join(run.listed())
    run.sweep()
    assert run.listed() == []


def test_an_api_that_never_answers_does_not_keep_a_sweep_for_ever(run: RunInAccount) -> None:
    calls = []

    def silent(operation: str, carried_out: bool) -> Exception:
        calls.append(operation)
        return LOST

    with faults(run.client, silent), pytest.raises(TeardownError) as caught:
        run.sweep(0)
    assert len(calls) == 1
    assert "unknown: it could not be listed" in str(caught.value)
    assert "not tried, because the deadline has passed and the API does not answer" in str(caught.value)


def test_a_refusal_that_does_not_pass_is_not_repeated() -> None:
    tries = []

    def refused() -> None:
        tries.append(1)
        raise refusal(*REFUSED)

    with pytest.raises(type(refusal(*REFUSED)), match="not you"):
        retry_transient("it", refused, deadline=Deadline.after(60))
    assert len(tries) == 1
