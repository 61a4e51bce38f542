"""The plans of a real OpenTofu, judged against an account (moto) that already holds production."""
# mypy: allow-untyped-defs, allow-untyped-calls

import json
import logging
import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from aws_user import ACCOUNT, be_a_user, settings_for
from click.testing import CliRunner
from configurations import write
from moto_account import PUBLIC_KEY, an_image, launch, moto_server, security_group
from opentofu import OLD_PROVIDER, cli_configuration, get_provider_mirror

from nomad_testkit import Example
from nomad_testkit.cli import main
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import expiry_tags
from nomad_testkit.targets import open_target
from nomad_testkit.targets.base import find_instances
from nomad_testkit.wait import Deadline

log = logging.getLogger(__name__)

MIXED = Path(__file__).parent / "beside_production"
PROTECTED = """
variable "ami" {}
variable "account" {}
provider "aws" {
  allowed_account_ids = [var.account]
  ENDPOINTS
  default_tags {
    tags = { Team = "web" }
  }
}
resource "aws_instance" "server" {
  ami           = var.ami
  instance_type = "t3.micro"
}
resource "aws_ebs_volume" "data" {
  availability_zone = "us-east-1a"
  size              = 1
  lifecycle {
    prevent_destroy = true
  }
}
resource "aws_iam_group" "cannot_have_tags" { name = "operators" }
"""


@pytest.fixture
def account(tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Context]:
    be_a_user(monkeypatch, tmp_path)
    with moto_server() as url:
        settings = settings_for(url, ami=None, terraform=str(tofu), aws_skip_permissions="true")
        monkeypatch.setattr("nomad_testkit.targets.aws.permissions.missing_permissions", lambda *_, **__: [])
        with open_target(settings, progress=log.info) as target:
            run = Run.new()
            run.note({"target": dict(target.describe())})
            yield Context(run, PUBLIC_KEY, target, expiry_tags(0), settings, log.info)


def applied(folder, context, **variables):
    example = Example.load(folder).replace(ami=an_image(context.target.client), **variables)
    assert isinstance(example, TerraformExample)
    return apply_terraform(example, context, deadline=Deadline.after(900), progress=log.info)


def test_all_that_would_touch_production_is_refused_at_once(account, monkeypatch):
    client = account.target.client
    client("sqs").create_queue(QueueName="prod-drain")
    client("sns").create_topic(Name="prod-alerts")
    client("ssm").put_parameter(Name="/prod/gossip", Type="String", Value="old")
    client("iam").create_role(RoleName="prod-hosts", AssumeRolePolicyDocument="{}")
    client("route53").create_hosted_zone(Name="example.com", CallerReference="1")
    alarm = {"ComparisonOperator": "LessThanThreshold", "EvaluationPeriods": 1, "Threshold": 1}
    client("cloudwatch").put_metric_alarm(AlarmName="prod-no-leader", **alarm)
    (server,) = launch(client, {"cluster": "prod"})
    monkeypatch.setenv("TF_WORKSPACE", "test")
    said: list[str] = []
    settings = replace(
        account.settings, allow_outside=("aws_sqs_queue.allowed", "aws_sns_topic.refused_though_allowed")
    )
    with pytest.raises(ExampleError, match="Nothing has been applied") as caught:
        applied(MIXED, replace(account, settings=settings, progress=said.append), group=security_group(client, "prod"))
    refused = set(re.findall(r"^  - (.+?): ", str(caught.value), re.MULTILINE))
    names = re.findall(r'^resource "(\w+)" "(refused\w*)"', (MIXED / "main.tf").read_text(), re.MULTILINE)
    in_module = {"module.refused.aws_security_group_rule.this", "auto-join by cluster=prod"}
    assert refused == {*map(".".join, names), *in_module}, str(caught.value)
    assert server in str(caught.value)
    assert any("TF_WORKSPACE=test is not used" in line for line in said)
    assert (client("s3").list_buckets()["Buckets"], len(client("sqs").list_queues()["QueueUrls"])) == ([], 1)


@pytest.mark.parametrize("old", [False, pytest.param(True, marks=pytest.mark.extensive)], ids=["new", "old provider"])
def test_another_machine_destroys_from_the_kept_state(account, tofu, tmp_path, monkeypatch, old):
    client, url, team = account.target.client, account.target.endpoint_url, tmp_path / "team.tfstate"
    endpoints = "endpoints {\n" + "".join(f'{name} = "{url}"\n' for name in ("ec2", "iam", "sts")) + "}"
    if old:
        mirror = get_provider_mirror(Cache(), log.info, OLD_PROVIDER)
        monkeypatch.setenv("TF_CLI_CONFIG_FILE", str(cli_configuration(mirror, tmp_path)))
        account = replace(account, settings=replace(account.settings, allow_outside=("endpoints",)))
    backend = f'terraform {{\n  backend "local" {{ path = {json.dumps(str(team))} }}\n}}\n'
    folder = write(tmp_path / "mine", main=PROTECTED.replace("ENDPOINTS", endpoints * old), zzzz_override=backend)
    applied(folder, account, account=ACCOUNT)
    assert not team.exists()
    small = [{"Name": "size", "Values": ["1"]}]  # moto never deletes a root volume
    (volume,) = client("ec2").describe_volumes(Filters=small)["Volumes"]
    tags = {tag["Key"]: tag["Value"] for tag in volume["Tags"]}
    assert tags == {"Team": "web", "nomad-testkit-run": account.run.run_id, **account.tags}

    shutil.rmtree(account.run.folder)
    swept = CliRunner().invoke(main, ["sweep", "--expired", "--region=us-east-1", f"--endpoint-url={url}"])
    assert swept.exit_code == 0, swept.output
    assert client("iam").list_groups()["Groups"] == client("ec2").describe_volumes(Filters=small)["Volumes"] == []
    assert find_instances(client("ec2"), {"instance-state-name": ["running"]}) == {}
    assert client("s3").list_buckets()["Buckets"] == Run.every() == []


STAGED = """
variable "ami" {}
resource "aws_iam_group" "first" { name = "first" }
data "aws_iam_group" "first" { group_name = "first" }
resource "aws_sqs_queue" "drain" { name = "prod-drain" }
"""


@pytest.mark.extensive
def test_each_stage_is_judged_before_it_is_applied(account, tmp_path):
    client, folder = account.target.client, write(tmp_path / "mine", main=STAGED)
    client("sqs").create_queue(QueueName="prod-drain")
    both = replace(account.settings, apply_first=("aws_iam_group.first", "aws_sqs_queue.drain"))
    with pytest.raises(ExampleError, match=r"(?s)aws_sqs_queue.drain: one with.*Nothing has been applied"):
        applied(folder, replace(account, run=Run.new(), settings=both))
    assert client("iam").list_groups()["Groups"] == []

    first = replace(account.settings, apply_first=("aws_iam_group.first",))
    with pytest.raises(ExampleError, match=r"(?s)aws_sqs_queue.drain: one with.*Only the first stage has been applied"):
        applied(folder, replace(account, settings=first))
    assert [group["GroupName"] for group in client("iam").list_groups()["Groups"]] == ["first"]
    destroy_terraform(account.run, target=account.target, progress=log.info)
    assert (client("iam").list_groups()["Groups"], len(client("sqs").list_queues()["QueueUrls"])) == ([], 1)
