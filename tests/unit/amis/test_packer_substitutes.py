"""What stands in for the resources of a team's account in a build on the embedded EC2."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.labs.api_lab import Lab

from nomad_testkit.amis.packer import prepared
from nomad_testkit.amis.packer.adapted import Adapted
from nomad_testkit.amis.packer.choice import Choice
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import Binary, Template
from nomad_testkit.amis.packer.substitutes import open_variables
from nomad_testkit.errors import UsageError
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import default_network

pytestmark = pytest.mark.ci


CHOICE = Choice(Binary(Path("packer"), (1, 9, 5)))
SUBNET = "subnet-0000000000000000a"
OWN = {"subnet_id": SUBNET}


@pytest.fixture
def target(lab: Lab) -> Any:
    network = default_network(lab.client("ec2"))
    return SimpleNamespace(region="us-east-1", client=lab.client, network=lambda: network)


def hcl(folder: Path, settings: str, before: str = "") -> Template:
    source = f'source "amazon-ebs" "a" {{\n{settings}\n}}\nbuild {{\n sources = ["source.amazon-ebs.a"]\n}}\n'
    (folder / "a.pkr.hcl").write_text(f"{before}\n{source}")
    return Template(folder / "a.pkr.hcl")


def built(template: Template, target: Any) -> tuple[dict[str, Any], str]:
    """Return the settings that Packer gets, and the substitutions."""
    adapted = Adapted.of(template, CHOICE, target)
    with adapted.copy(template) as copy:
        (build,) = Outline.read(copy.path).builds
    return {key: build.value(key) for key in build.keys()}, "\n".join(adapted.substitutions)  # noqa: SIM118


@pytest.mark.parametrize(
    ("settings", "left", "stated"),
    [
        (
            'subnet_id = "subnet-0123"',
            OWN,
            f"{SUBNET} of vpc-00000000000000001 stands in for the template's subnet_id subnet-0123",
        ),
        ('vpc_id = "vpc-0123"\nsubnet_id = lookup(local.subnets, "a")', OWN, "vpc_id vpc-0123 and subnet_id"),
        ('vpc_filter {\n filters = { "tag:Name" = "build" }\n}', OWN, "vpc_filter"),
        ('subnet_filter {\n filters = { "state" = "available" }\n}', OWN, "subnet_filter"),
        ('security_group_ids = ["sg-1", "sg-2"]', {}, "security_group_ids sg-1, sg-2"),
        ('security_group_filter {\n filters = { "tag:A" = "b" }\n}', {}, "security_group_filter"),
        ('ssh_keypair_name = "ops"\nssh_private_key_file = "ops.pem"', {}, "ssh_keypair_name ops"),
        ('iam_instance_profile = "builder"', {}, "iam_instance_profile builder"),
        ('availability_zone = "eu-west-3a"', {}, "availability_zone eu-west-3a"),
        ('kms_key_id = "alias/amis"\nami_users = ["111122223333"]', {}, "kms_key_id alias/amis"),
        ('region = "eu-west-3"', {"region": "us-east-1"}, "region eu-west-3"),
        ('ami_regions = ["eu-west-3"]', {}, "ami_regions eu-west-3"),
        ('profile = "prod"\nsecret_key = "hunter2"', {}, "the template's secret_key, profile"),
        ('ssh_interface = "session_manager"', {}, "ssh_interface session_manager"),
        ('ssh_bastion_host = "jump"\nssh_bastion_port = 22', {}, "ssh_bastion_host jump"),
        ("associate_public_ip_address = false", {}, "associate_public_ip_address"),
        ('deprecate_at = timeadd(timestamp(), "1h")', {}, "deprecate_at"),
        ("skip_create_ami = true", {}, "sets skip_create_ami"),
    ],
    ids=lambda value: value.split()[0] if isinstance(value, str) else "",
)
def test_what_the_cloud_lacks_is_replaced_and_stated(
    settings: str, left: dict[str, str], stated: str, target: Any, tmp_path: Path
) -> None:
    found, lines = built(hcl(tmp_path, settings), target)
    assert (found, lines.endswith(stated)) == (left, True), lines


def test_what_the_cloud_has_stays(target: Any, tmp_path: Path) -> None:
    target.client("iam").create_instance_profile(InstanceProfileName="there")
    settings = f"""
        region = "us-east-1"
        subnet_id = "{SUBNET}"
        vpc_filter {{
          filters = {{ isDefault = true }}
        }}
        security_group_filter {{
          filters = {{ group-name = "default" }}
        }}
        availability_zone = "us-east-1a"
        iam_instance_profile = "there"
        profile = ""
        skip_create_ami = false
    """
    assert Adapted.of(hcl(tmp_path, settings), CHOICE, target) == Adapted(None)


def test_variables_are_followed_and_sensitive_ones_hidden(target: Any, tmp_path: Path) -> None:
    builder = {"type": "amazon-ebs", "vpc_id": "{{user `vpc`}}", "subnet_id": "{{user `subnet`}}"}
    document = {"variables": {"vpc": "vpc-0123456789", "subnet": "subnet-0123"}, "sensitive-variables": ["vpc"]}
    (file := tmp_path / "a.json").write_text(json.dumps({**document, "builders": [builder]}))
    found, lines = built(Template(file), target)
    assert found == {"type": "amazon-ebs", **OWN}
    assert lines.endswith("vpc_id (hidden) and subnet_id subnet-0123")


def test_required_variables_for_the_account_get_values(target: Any, tmp_path: Path) -> None:
    variables = 'variable "net" {}\nvariable "who" {}\nvariable "size" {}\nvariable "vpc" { default = "vpc-1" }'
    template = hcl(
        tmp_path, "subnet_id = var.net\nprofile = var.who\ninstance_type = var.size\nvpc_id = var.vpc", variables
    )
    assert open_variables(Outline.read(template.path), "", target) == {"net": SUBNET, "who": ""}


@pytest.mark.parametrize("consent", ["", "packer-template"])
def test_nothing_is_replaced_on_aws(consent: str, target: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(prepared, "choose", lambda *_, **__: CHOICE)
    vars(target).update(
        is_real_account=True, time_limit=3600.0, uploads_agents=False, endpoint_url=None, inbound_cidrs=()
    )
    settings = Settings.load(options={"nomad_allow_outside": consent or None}, environ={})
    ready = prepared.Prepared.of(
        hcl(tmp_path, 'subnet_id = "subnet-0123"'), settings, target, {}, print, choose_build=True
    )
    with ready.changes.copy(ready.unnamed) as copy:
        assert Outline.read(copy.path).builds[0].value("subnet_id") == "subnet-0123"
    assert [line for line in ready.substitutions() if "inbound rules" not in line] == []


def test_no_plugin_is_installed_before_the_guard_has_passed(
    target: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(prepared, "choose", lambda *_, **__: pytest.fail("Packer ran"))
    vars(target).update(
        is_real_account=True, time_limit=3600.0, uploads_agents=False, endpoint_url=None, inbound_cidrs=()
    )
    plugin = 'packer {\n required_plugins {\n x = { source = "github.com/someone/x", version = "1" }\n}\n}'
    with pytest.raises(UsageError, match="third-party plugin x"):
        prepared.Prepared.of(hcl(tmp_path, "", plugin), Settings(), target, {}, print, choose_build=True)
