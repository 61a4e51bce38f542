"""A role that could not clean up, store its state or read route tables is refused before the first resource."""

import json
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from botocore.client import BaseClient
from support.cases.configurations import write
from support.fakes.aws_user import settings_for
from support.fakes.scripted_aws import ec2_error, scripted_aws
from support.labs.api_lab import AMI, Lab

from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.errors import DeployError, PreflightError, UsageError
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.terraform import provisioner
from nomad_testkit.runs.run import Run
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.image_users import reason_to_spare
from nomad_testkit.targets import open_target
from nomad_testkit.targets.aws.policy import policy_text
from nomad_testkit.wait import Deadline

pytestmark = [pytest.mark.ci, pytest.mark.usefixtures("aws_user")]

NUMBERS = count()
WRITES = ("Create", "Import", "Put", "Run")


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The operations that boto3 has been asked for, without dry runs."""
    seen: list[str] = []
    real = BaseClient._make_api_call  # type: ignore[attr-defined]

    def watched(client: Any, operation: str, request: Any) -> Any:
        if not request.get("DryRun"):
            seen.append(operation)
        return real(client, operation, request)

    monkeypatch.setattr(BaseClient, "_make_api_call", watched)
    return seen


def be_denied(lab: Lab, monkeypatch: pytest.MonkeyPatch, *actions: str) -> None:
    """Become a user with the bundled policies, who may neither simulate them nor use these actions."""
    denial = {"Effect": "Deny", "Action": ["iam:SimulatePrincipalPolicy", *actions], "Resource": "*"}
    policies = policy_text(), policy_text("terraform"), json.dumps({"Version": "2012-10-17", "Statement": [denial]})
    for name, value in lab.user(*policies, name=f"denied-{next(NUMBERS)}").items():
        monkeypatch.setenv(name.upper(), value)


@pytest.mark.parametrize(
    "action",
    [
        "autoscaling:DescribeLaunchConfigurations",
        "ec2:DescribeLaunchTemplateVersions",
        "ec2:DescribeNetworkInterfaces",
        "ec2:DescribeRouteTables",
        "iam:ListRoleTags",
        "iam:ListUserTags",
        "iam:ListUsers",
        "tag:GetResources",
    ],
)
def test_a_denied_read_is_refused_without_the_simulator_and_cannot_be_skipped(
    action: str, lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    be_denied(lab, monkeypatch, action)
    settings = settings_for(lab.ec2.meta.endpoint_url, aws_skip_permissions="true")
    with pytest.raises(PreflightError, match="iam-policy") as caught, open_target(settings, progress=print):
        pass
    assert [one.what.split()[2] for one in caught.value.missing] == [f"{action},"]


def test_a_read_that_fails_otherwise_is_refused_too(lab: Lab) -> None:
    failure = ec2_error("OptInRequired", status=400)
    with (
        scripted_aws(
            lambda call: failure if call.action == "DescribeVolumes" else None, lab.ec2.meta.endpoint_url
        ) as aws,
        pytest.raises(DeployError, match="ec2:DescribeVolumes failed in us-east-1, so nothing was created"),
        open_target(settings_for(aws.url), progress=print),
    ):
        pass


def test_the_preflight_tries_each_search_of_a_teardown(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, calls: list[str]
) -> None:
    be_denied(lab, monkeypatch)
    with open_target(settings_for(lab.ec2.meta.endpoint_url), progress=print) as target:
        tried = set(calls)
        calls.clear()
        sweep(target.client, "nt-20260101-00000a", None, deadline=Deadline.after(60))
    assert "GetResources" in calls
    assert set(calls) <= tried


def deploy(lab: Lab, folder: Path) -> None:
    """Deploy a configuration whose auto-join tag has to be claimed, up to the call of Terraform."""
    join = 'variable "join" {\n  default = "provider=aws tag_key=cluster tag_value=test"\n}\n'
    write(folder, main=f'{join}resource "aws_instance" "server" {{}}\n')
    settings = settings_for(lab.ec2.meta.endpoint_url, aws_skip_permissions="true", artifacts=str(folder / "evidence"))
    with (
        open_target(settings, progress=print) as target,
        deployed(settings, Example.load(folder), target=target, progress=print),
    ):
        pass


@pytest.fixture
def no_apply(monkeypatch: pytest.MonkeyPatch) -> None:
    def apply(*_: object, **__: object) -> None:
        raise UsageError("the apply was reached")

    monkeypatch.setattr(provisioner, "apply_terraform", apply)


@pytest.mark.usefixtures("no_apply")
@pytest.mark.parametrize("action", ["*", "PutBucketTagging", "PutObject", "GetObject", "DeleteObject"])
def test_a_role_that_cannot_keep_the_state_is_refused_and_leaves_nothing(
    action: str, lab: Lab, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, calls: list[str]
) -> None:
    be_denied(lab, monkeypatch, f"s3:{action}")
    calls.clear()
    with pytest.raises(PreflightError, match="iam-policy --terraform"):
        deploy(lab, tmp_path / "mine")
    assert {call for call in calls if call.startswith(WRITES)} <= {"CreateBucket", "PutBucketTagging", "PutObject"}
    assert (lab.client("s3").list_buckets()["Buckets"], Run.every()) == ([], [])


@pytest.mark.usefixtures("no_apply")
def test_the_bucket_is_the_first_resource_and_goes_with_a_run_that_applied_nothing(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, calls: list[str]
) -> None:
    be_denied(lab, monkeypatch)
    calls.clear()
    with pytest.raises(UsageError, match="the apply was reached"):
        deploy(lab, tmp_path / "mine")
    writes = [call for call in calls if call.startswith(WRITES)]
    assert (writes[0], writes[-1]) == ("CreateBucket", "ImportKeyPair")
    assert (lab.client("s3").list_buckets()["Buckets"], Run.every()) == ([], [])


def test_a_terraform_run_needs_the_index_of_global_services(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, calls: list[str]
) -> None:
    be_denied(lab, monkeypatch)
    closed = partial(lab.client, **lab.user(name="nothing-in-us-east-1"))
    monkeypatch.setattr(provisioner, "home_clients", lambda *_: closed)
    calls.clear()
    with pytest.raises(PreflightError, match="tag:GetResources"):
        deploy(lab, tmp_path / "mine")
    assert [call for call in calls if call.startswith(WRITES)] == []


def test_the_bundled_policies_read_only_the_parameters_of_promote(lab: Lab) -> None:
    client = partial(lab.client, **lab.user(policy_text(), policy_text("packer"), name="nightly"))
    for name in ("/amis/nomad", "/golden"):
        lab.client("ssm").put_parameter(Name=name, Value=AMI, Type="String")
    lab.template(ImageId="resolve:ssm:/amis/nomad")
    lab.template(ImageId="resolve:ssm:/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64")
    assert reason_to_spare(client, AMI).startswith("it is used by launch template template-0")
    assert reason_to_spare(client, "ami-1") == ""
    lab.template(ImageId="resolve:ssm:/golden")
    assert "launches resolve:ssm:/golden, which cannot be read" in reason_to_spare(client, "ami-1")
