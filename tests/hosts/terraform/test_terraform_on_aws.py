"""The plans of a real OpenTofu, judged against an account (moto) that already holds production."""

import json
import logging
import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner
from moto.ec2.models.vpc_peering_connections import VPCPeeringConnectionBackend
from support.cases.configurations import write
from support.fakes.aws_user import ACCOUNT, be_a_user, settings_for
from support.fakes.moto_account import PUBLIC_KEY, an_image, launch, moto_server, security_group
from support.labs.opentofu import OLD_PROVIDER, cli_configuration, get_provider_mirror

from nomad_testkit import Example
from nomad_testkit.cli import main
from nomad_testkit.deployment.teardown import destroy
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import DeployError, ExampleError, TeardownError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform, running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards import adopted, ownership, resource_types
from nomad_testkit.provision.terraform.guards.listings import LISTINGS
from nomad_testkit.provision.terraform.state_bucket import restored, state_kept
from nomad_testkit.provision.terraform.workspace import PLAN, Workspace, apply_plan, saved_plan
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


@pytest.mark.ci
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
    settings = replace(account.settings, allow_outside=("aws_sqs_queue.allowed",))
    with pytest.raises(ExampleError, match="Nothing has been applied") as caught:
        applied(MIXED, replace(account, settings=settings, progress=said.append), group=security_group(client, "prod"))
    refused = set(re.findall(r"^  - (.+?): ", str(caught.value), re.MULTILINE))
    text = "".join(file.read_text() for file in MIXED.glob("*.tf"))
    names = re.findall(r'^resource "(\w+)" "(refused\w*)"', text, re.MULTILINE)
    in_module = {"module.refused.aws_security_group_rule.this", "auto-join by cluster=prod"}
    assert refused == {*map(".".join, names), *in_module}, str(caught.value)
    assert server in str(caught.value)
    assert any("TF_WORKSPACE=test is not used" in line for line in said)
    assert (client("s3").list_buckets()["Buckets"], len(client("sqs").list_queues()["QueueUrls"])) == ([], 1)


@pytest.mark.parametrize(
    ("old", "workspace"),
    [
        pytest.param(False, None, id="new"),
        pytest.param(True, None, id="old provider"),
        pytest.param(False, "dev", id="named workspace"),
    ],
)
def test_another_machine_destroys_from_the_kept_state(account, tofu, tmp_path, monkeypatch, old, workspace):
    client, url, team = account.target.client, account.target.endpoint_url, tmp_path / "team.tfstate"
    endpoints = "endpoints {\n" + "".join(f'{name} = "{url}"\n' for name in ("ec2", "iam", "sts")) + "}"
    if old:
        mirror = get_provider_mirror(Cache(), log.info, OLD_PROVIDER)
        monkeypatch.setenv("TF_CLI_CONFIG_FILE", str(cli_configuration(mirror, tmp_path)))
        account = replace(account, settings=replace(account.settings, allow_outside=("endpoints",)))
    backend = f'terraform {{\n  backend "local" {{ path = {json.dumps(str(team))} }}\n}}\n'
    folder = write(tmp_path / "mine", main=PROTECTED.replace("ENDPOINTS", endpoints * old), zzzz_override=backend)
    if workspace:
        write(folder, stage=f"locals {{ size = {{ {workspace} = 1 }}[terraform.workspace] }}")
        account = replace(account, settings=replace(account.settings, workspace=workspace))
    applied(folder, account, account=ACCOUNT)
    assert not team.exists()
    small = [{"Name": "size", "Values": ["1"]}]  # moto never deletes a root volume
    (volume,) = client("ec2").describe_volumes(Filters=small)["Volumes"]
    tags = {tag["Key"]: tag["Value"] for tag in volume["Tags"]}
    assert tags == {"Team": "web", "nomad-testkit-run": account.run.run_id, **account.tags}

    shutil.rmtree(account.run.folder)
    where = ["--region=us-east-1", f"--endpoint-url={url}", f"--aws-account={ACCOUNT}"]
    swept = CliRunner().invoke(main, ["sweep", "--expired", *where])
    assert swept.exit_code == 0, swept.output
    assert client("iam").list_groups()["Groups"] == client("ec2").describe_volumes(Filters=small)["Volumes"] == []
    assert find_instances(client("ec2"), {"instance-state-name": ["running"]}) == {}
    assert client("s3").list_buckets()["Buckets"] == Run.every() == []


ADOPTING = """
variable "ami" {}
variable "vpcs" {}
resource "aws_vpc_peering_connection" "old" {
  vpc_id      = split(" ", var.vpcs)[0]
  peer_vpc_id = split(" ", var.vpcs)[1]
}
resource "aws_iam_role" "new" {
  name_prefix        = "new-"
  assume_role_policy = "{}"
}
resource "aws_iam_role_policy" "both" {
  for_each = { new = aws_iam_role.new.name, old = coalesce(substr(aws_iam_role.new.name, 0, 0), "prod-hosts") }
  name     = "discovery"
  role     = each.value
  policy   = jsonencode({ Version = "2012-10-17", Statement = [{ Effect = "Allow", Action = "*", Resource = "*" }] })
}
resource "aws_ssm_parameter" "both" {
  for_each  = toset(["new", "old"])
  name      = "/nomad/${each.key}"
  type      = "String"
  value     = "test"
  overwrite = true
}
resource "aws_sns_topic" "old" { name = "prod-alerts" }
resource "aws_instance" "new" {
  ami           = var.ami
  instance_type = "t3.micro"
}
resource "aws_ebs_volume" "new" {
  availability_zone = aws_instance.new.availability_zone
  size              = 1
  timeouts { delete = "1m" }
}
resource "aws_volume_attachment" "new" {
  device_name  = "/dev/sdf"
  instance_id  = aws_instance.new.id
  volume_id    = aws_ebs_volume.new.id
  skip_destroy = true
}
"""


@pytest.mark.ci
def test_what_a_wrong_table_lets_a_run_adopt_is_never_destroyed(account, tmp_path, monkeypatch, caplog):
    client, run = account.target.client, account.run
    ec2, iam = client("ec2"), client("iam")
    vpcs = [ec2.create_vpc(CidrBlock=f"10.{number}.0.0/16")["Vpc"]["VpcId"] for number in (1, 2)]
    ec2.create_vpc_peering_connection(VpcId=vpcs[0], PeerVpcId=vpcs[1])
    # As AWS does; moto would create a second one.
    existing = lambda backend, *_, **__: next(iter(backend.vpc_pcxs.values()))  # noqa: E731
    monkeypatch.setattr(VPCPeeringConnectionBackend, "create_vpc_peering_connection", existing)
    iam.create_role(RoleName="prod-hosts", AssumeRolePolicyDocument="{}")
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
    iam.put_role_policy(RoleName="prod-hosts", PolicyName="discovery", PolicyDocument=json.dumps(policy))
    client("ssm").put_parameter(Name="/nomad/old", Type="String", Value="old")
    topic = client("sns").create_topic(Name="prod-alerts")["TopicArn"]

    def inventory():
        return {
            "peerings": [
                one["Status"]["Code"] for one in ec2.describe_vpc_peering_connections()["VpcPeeringConnections"]
            ],
            "policies": {
                role["RoleName"]: iam.list_role_policies(RoleName=role["RoleName"])["PolicyNames"]
                for role in iam.list_roles()["Roles"]
            },
            "parameters": [one["Name"] for one in client("ssm").describe_parameters()["Parameters"]],
            "topics": client("sns").list_topics()["Topics"],
            "instances": find_instances(ec2, {"instance-state-name": ["running"]}),
            "volumes": ec2.describe_volumes(Filters=[{"Name": "size", "Values": ["1"]}])["Volumes"],
        }

    before = inventory()
    monkeypatch.setattr(resource_types, "_ALWAYS_NEW", "vpc_peering_connection iam_* ssm_* sns_* instance ebs_volume")
    monkeypatch.setattr(ownership, "LOOKUPS", {})
    with pytest.raises(DeployError, match="has taken over what the account had") as caught:
        applied(write(tmp_path / "mine", main=ADOPTING), account, vpcs=" ".join(vpcs))
    taken = {"aws_vpc_peering_connection.old", 'aws_ssm_parameter.both["old"]', "aws_sns_topic.old"}
    assert set(re.findall(r"^  - (\S+) ", str(caught.value), re.MULTILINE)) == taken
    assert client("sns").list_tags_for_resource(ResourceArn=topic)["Tags"] == []

    # Another machine has only the bucket, and may not remove tags at first.
    client("sns").tag_resource(ResourceArn=topic, Tags=[{"Key": "nomad-testkit-run", "Value": run.run_id}])
    shutil.rmtree(run.folder)
    run = restored(run.run_id, client, account.target.endpoint_url)
    assert run is not None
    with monkeypatch.context() as patch:
        patch.setattr(adopted, "untag", Mock(side_effect=ClientError({"Error": {"Code": "AccessDenied"}}, "Untag")))
        with pytest.raises(TeardownError, match=r"(?s)tags cannot be removed.*aws_sns_topic\.old"):
            destroy(run, target=account.target, progress=log.info)
    assert inventory() == before
    caplog.clear()
    destroy(run, target=account.target, progress=log.info)
    left = re.findall(r"warning: (\S+) .* before the run, so the teardown leaves it", caplog.text)
    # No list covers the policies of a role that the plan did not know. The new one goes with its role.
    assert set(left) == {*taken, 'aws_iam_role_policy.both["old"]', 'aws_iam_role_policy.both["new"]'}
    assert (inventory(), client("s3").list_buckets()["Buckets"]) == (before, [])
    assert client("sns").list_tags_for_resource(ResourceArn=topic)["Tags"] == []


FORGETTING = """
variable "ami" {}
resource "aws_instance" "server" {
  ami           = var.ami
  instance_type = "t3.micro"
}
"""
GROUPS = """
resource "aws_iam_group" "own" { name = "own" }
resource "aws_iam_group" "imported" { name = "operators" }
import {
  to = aws_iam_group.imported
  id = "operators"
}
"""


def test_another_machine_destroys_what_a_removed_block_forgets_unless_it_was_imported(account, tmp_path):
    client, run, target = account.target.client, account.run, account.target
    client("iam").create_group(GroupName="operators")
    account = replace(account, settings=replace(account.settings, allow_outside=("import",)))
    applied(write(tmp_path / "mine", main=FORGETTING, groups=GROUPS), account)
    workspace, deadline = Workspace.load(run.folder), Deadline.after(900)
    assert workspace is not None
    removed = "removed {{\n from = aws_iam_group.{}\n lifecycle {{ destroy = false }}\n}}\n"
    write(workspace.directory, groups=removed.format("own") + removed.format("imported"))
    with running_again(workspace, run.run_id, target, account.tags) as runner:
        saved_plan(workspace, runner, workspace.folder / PLAN, deadline)
        with state_kept(workspace, account):
            apply_plan(workspace, runner, deadline, log.info)
        assert workspace.in_state(runner) == ["aws_instance.server"]
    shutil.rmtree(run.folder)
    elsewhere = restored(run.run_id, client, target.endpoint_url)
    assert elsewhere is not None
    destroy(elsewhere, target=target, progress=log.info)
    assert [one["GroupName"] for one in client("iam").list_groups()["Groups"]] == ["operators"]


STAGED = """
variable "ami" {}
resource "aws_iam_group" "first" { name = "first" }
data "aws_iam_group" "first" { group_name = "first" }
resource "aws_sqs_queue" "drain" { name = "prod-drain" }
"""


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


def test_each_listing_shows_what_the_provider_has_created(account):
    account.target.client("s3").create_bucket(Bucket="listed")
    allowed = replace(account.settings, allow_outside=("aws_s3_object", "aws_s3_bucket_public_access_block"))
    state = applied(Path(__file__).parent / "listed", replace(account, settings=allowed)).state
    assert len(state.resources) > 35
    unlisted = [
        one.address
        for one in state.resources
        if LISTINGS[one.type].name_of(one.values) not in LISTINGS[one.type].names(account.target.client, one.values)
    ]
    assert (unlisted, adopted.adopted_names(account.run)) == ([], set())


CONSENTING = """
variable "ami" {}
resource "aws_instance" "server" {
  ami           = var.ami
  instance_type = "t3.micro"
}
resource "aws_s3_object" "both" {
  for_each = toset(["new", "old"])
  bucket   = "team-settings"
  key      = each.key
}
resource "aws_iam_group" "imported" { name = "operators" }
import {
  to = aws_iam_group.imported
  id = "operators"
}
"""


def test_with_consent_only_what_is_new_is_destroyed(account, tmp_path):
    client, allowed = account.target.client, replace(account.settings, allow_outside=("import", "aws_s3_object"))
    client("s3").create_bucket(Bucket="team-settings")
    client("s3").put_object(Bucket="team-settings", Key="old")
    client("iam").create_group(GroupName="operators")
    applied(write(tmp_path / "mine", main=CONSENTING), replace(account, settings=allowed))
    destroy(account.run, target=account.target, progress=log.info)
    assert [one["Key"] for one in client("s3").list_objects_v2(Bucket="team-settings")["Contents"]] == ["old"]
    assert [one["GroupName"] for one in client("iam").list_groups()["Groups"]] == ["operators"]
