"""A real OpenTofu applies narrowed inbound rules in an account (moto), and what cannot be narrowed is refused."""

import logging
import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.fakes.aws_user import SOURCE
from support.fakes.moto_account import security_group
from test_terraform_on_aws import account, applied  # noqa: F401 (a fixture)

from nomad_testkit import substitutions
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION
from nomad_testkit.cluster.missing_rules import group_rules
from nomad_testkit.cluster.narrowed_rules import written_groups
from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.terraform.changes.second_plan import plan
from nomad_testkit.provision.terraform.deploy import destroy_terraform, running_again
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.scenarios.views import views_without_hosts
from nomad_testkit.wait import Deadline

log = logging.getLogger(__name__)

SPELLINGS = Path(__file__).parent / "inbound"
VPC, WORLD, NOBODY = "172.31.0.0/16", "0.0.0.0/0", "nobody"
HALVES = {"0.0.0.0/1", "128.0.0.0/1"}
RULES = {
    # As written, and in the account.
    "inline tcp 22": ({WORLD, "::/0"}, {VPC, SOURCE, NOBODY}),
    "inline udp 22": ({WORLD, VPC}, {VPC, SOURCE}),
    "inline tcp 4646": (HALVES, {VPC, SOURCE, NOBODY}),
    "inline tcp 8500": (HALVES, {VPC, SOURCE, NOBODY}),
    "assigned all": ({WORLD}, {VPC, SOURCE}),
    "json tcp 22": ({WORLD}, {VPC, SOURCE}),
    "separate tcp 8300": ({WORLD}, {VPC, SOURCE}),
    "separate tcp 8301": ({"198.51.100.0/24"}, {NOBODY}),
    "separate tcp 4646": ({WORLD}, {VPC, SOURCE}),
    "separate tcp 4647": ({WORLD, VPC}, {VPC, SOURCE}),
    "separate udp 53": ({"192.0.0.0/2"}, {SOURCE}),
    "open all": ({WORLD}, {VPC, SOURCE}),
    "closed all": ({VPC}, {VPC}),
}


def groups_in(context):
    return {
        group["GroupId"]: group for group in context.target.client("ec2").describe_security_groups()["SecurityGroups"]
    }


def blocks_of(groups):
    found = {}
    for group in groups.values():
        for rule in (rule for rule in group_rules(group, is_inbound=True) if rule.cidr):
            ports = "all" if rule.protocol == "-1" else f"{rule.protocol} {rule.first}"
            is_nobody = rule.cidr.startswith(("127.255.", "fd00:")) and rule.first != 443  # moto's own are 127.x.y.z
            block = NOBODY if is_nobody else rule.cidr
            found.setdefault(f"{group['GroupName']} {ports}", set()).add(block)
    return found


@pytest.mark.ci
def test_each_spelling_of_an_open_rule_is_narrowed(account):  # noqa: F811
    run, target = account.run, account.target
    with substitutions.collected() as lines:
        settings = replace(account.settings, allow_outside=("aws_vpc_security_group_rules_exclusive",))
        applied(SPELLINGS, replace(account, settings=settings))
    (address,) = target.client("ec2").describe_addresses()["Addresses"]
    own = {"inline tcp 443": {f"{address['PublicIp']}/32", "10.0.0.0/8"}}
    groups = groups_in(account)
    assert blocks_of(groups) == {name: narrowed for name, (_, narrowed) in RULES.items()} | own
    assert blocks_of(written_groups(groups, run.run_id)) == {name: wide for name, (wide, _) in RULES.items()} | own
    inline = next(group for group in groups.values() if group["GroupName"] == "inline")
    assert [rule.cidr for rule in group_rules(inline, is_inbound=False)] == [WORLD]
    (line,) = [line for line in lines if "inbound" in line]
    assert f"admit {VPC}, {SOURCE} instead of " in line
    assert (WORLD in line, "198.51.100" in line) == (True, False)

    workspace = Workspace.load(run.folder)
    with running_again(workspace, run.run_id, target, account.tags) as runner:
        changes = plan(workspace, runner, Deadline.after(300))
    assert [str(change) for change in changes if "security_group" in change.address] == []

    views = views_without_hosts(run, target, {})
    (server,) = views[CLOUD].values()
    assert server.sections["ingress"][WORLD] == ["tcp 22", "tcp 4646-4647", "tcp 8300", "udp 22"]
    resources = views[CONFIGURATION][CONFIGURATION].sections
    assert resources['resource aws_vpc_security_group_ingress_rule.each["api"]']["cidr_ipv4"] == WORLD
    assert resources["resource aws_security_group_rule.counted[0]"]["cidr_blocks"] == [WORLD]
    assert f"cidr_blocks={WORLD}" in str(resources["resource aws_security_group.assigned"]["ingress"])
    assert "nomad_testkit_inbound" not in str(resources)
    assert str(resources).count("<this run>") == 1  # the address of aws_eip.nat, and never this machine's

    destroy_terraform(run, target=target, progress=log.info)
    assert blocks_of(groups_in(account)) == {}


UNCHECKED = """
variable "ami" {}
variable "group" {}
variable "list" {}
resource "terraform_data" "later" { input = "0.0.0.0/0" }
resource "aws_vpc" "own" {
  cidr_block                       = "10.1.0.0/16"
  assign_generated_ipv6_cidr_block = true
}
resource "aws_eip" "own" { count = 2 }
resource "aws_security_group" "own" { vpc_id = aws_vpc.own.id }
resource "aws_default_security_group" "own" {
  vpc_id = aws_vpc.own.id
  ingress {
    protocol    = "tcp"
    from_port   = 22
    to_port     = 22
    cidr_blocks = ["0.0.0.0/0"]
  }
}
resource "aws_security_group_rule" "own" {
  security_group_id = aws_security_group.own.id
  type              = "ingress"
  protocol          = "tcp"
  from_port         = 1
  to_port           = 1
  cidr_blocks       = formatlist("%s/32", aws_eip.own[*].public_ip)
  ipv6_cidr_blocks  = [aws_vpc.own.ipv6_cidr_block]
}
resource "aws_vpc_security_group_ingress_rule" "refused_later" {
  security_group_id = aws_security_group.own.id
  ip_protocol       = "-1"
  cidr_ipv4         = terraform_data.later.output
}
resource "aws_vpc_security_group_ingress_rule" "refused_around_an_address" {
  security_group_id = aws_security_group.own.id
  ip_protocol       = "tcp"
  from_port         = 2
  to_port           = 2
  cidr_ipv4         = "${aws_eip.own[0].public_ip}/0"
}
resource "aws_security_group" "refused_dynamic" {
  dynamic "ingress" {
    for_each = split(",", terraform_data.later.output)
    content {
      protocol    = "-1"
      from_port   = 0
      to_port     = 0
      cidr_blocks = [ingress.value]
    }
  }
}
resource "aws_security_group" "refused_assigned" {
  ingress = [jsondecode(terraform_data.later.output)]
}
resource "aws_ec2_managed_prefix_list" "own" {
  name           = "own"
  address_family = "IPv4"
  max_entries    = 1
  entry { cidr = "0.0.0.0/0" }
}
resource "aws_vpc_security_group_ingress_rule" "refused_own_list" {
  security_group_id = aws_security_group.own.id
  ip_protocol       = "-1"
  prefix_list_id    = aws_ec2_managed_prefix_list.own.id
}
resource "aws_security_group" "refused_existing_list" {
  ingress {
    protocol        = "-1"
    from_port       = 0
    to_port         = 0
    prefix_list_ids = [var.list]
  }
}
resource "aws_instance" "own" {
  ami                    = var.ami
  instance_type          = "t3.micro"
  vpc_security_group_ids = concat([aws_security_group.own.id], [aws_vpc.own.default_security_group_id])
}
resource "aws_instance" "refused_default_group" {
  ami           = var.ami
  instance_type = "t3.micro"
}
resource "aws_launch_template" "refused_existing_group" {
  network_interfaces { security_groups = [aws_security_group.own.id, var.group] }
}
resource "aws_launch_template" "refused_later_group" { vpc_security_group_ids = [lower(terraform_data.later.id)] }
resource "aws_autoscaling_group" "refused_existing_template" {
  min_size           = 0
  max_size           = 0
  availability_zones = ["us-east-1a"]
  launch_template { name = "production" }
}
resource "aws_autoscaling_group" "own" {
  min_size           = 0
  max_size           = 0
  availability_zones = ["us-east-1a"]
  launch_template { id = aws_launch_template.refused_later_group.id }
}
resource "aws_lb" "refused_network" {
  load_balancer_type = "network"
  subnets            = ["subnet-1"]
}
resource "aws_lb_target_group" "by_address" {
  vpc_id      = aws_vpc.own.id
  target_type = "ip"
  protocol    = "TCP"
  port        = 4646
}
"""


@pytest.mark.ci
def test_what_cannot_be_narrowed_is_refused_before_the_apply(account, tmp_path):  # noqa: F811
    ec2 = account.target.client("ec2")
    group = security_group(account.target.client, "office")
    default = ec2.describe_security_groups(GroupNames=["default"])["SecurityGroups"][0]["GroupId"]
    for name in (group, default):
        ssh = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": WORLD}]}
        ec2.authorize_security_group_ingress(GroupId=name, IpPermissions=[ssh])
    listed = ec2.create_managed_prefix_list(
        PrefixListName="cdn", AddressFamily="IPv4", MaxEntries=1, Entries=[{"Cidr": "13.32.0.0/15"}]
    )["PrefixList"]["PrefixListId"]
    before = groups_in(account)
    with pytest.raises(ExampleError, match=r"(?s)--nomad-aws-allow-anywhere.*Nothing has been applied") as caught:
        applied(write(tmp_path / "mine", main=UNCHECKED), account, group=group, list=listed)
    refused = set(re.findall(r"^  - (.+?): ", str(caught.value), re.MULTILINE))
    expected = re.findall(r'^resource "(\w+)" "(refused\w*)"', UNCHECKED, re.MULTILINE)
    assert refused == set(map(".".join, expected)), str(caught.value)
    assert groups_in(account) == before


STAGED = """
variable "ami" {}
resource "terraform_data" "later" { input = "198.51.100.0/24" }
resource "aws_security_group" "first" {
  name = "first"
  ingress {
    protocol    = "tcp"
    from_port   = 22
    to_port     = 22
    cidr_blocks = ["0.0.0.0/0"]
  }
}
resource "aws_security_group" "second" { name = "second" }
resource "aws_vpc_security_group_ingress_rule" "second" {
  for_each          = { known = "0.0.0.0/0", later = terraform_data.later.output }
  security_group_id = aws_security_group.second.id
  ip_protocol       = "-1"
  cidr_ipv4         = each.value
}
resource "aws_instance" "server" {
  ami                    = var.ami
  instance_type          = "t3.micro"
  vpc_security_group_ids = [aws_security_group.first.id, aws_security_group.second.id]
}
"""


def test_each_stage_is_narrowed_and_consent_allows_only_the_rest(account, tmp_path):  # noqa: F811
    settings = replace(account.settings, apply_first=("aws_security_group.first",), aws_allow_anywhere=True)
    said = []
    applied(write(tmp_path / "mine", main=STAGED), replace(account, settings=settings, progress=said.append))
    groups = groups_in(account)
    assert blocks_of(groups) == {"first tcp 22": {VPC, SOURCE}, "second all": {VPC, SOURCE, "198.51.100.0/24"}}
    assert blocks_of(written_groups(groups, account.run.run_id))["first tcp 22"] == {WORLD}
    assert any(line.startswith("allowed: aws_vpc_security_group_ingress_rule.second") for line in said)
