"""Which variables reach the AMIs, sizes and region of a configuration, and what is copied for it."""

import json
from pathlib import Path

import pytest
from support.cases.configurations import OUTPUTS, write

from nomad_testkit import Example
from nomad_testkit.errors import SettingsError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.provision.terraform.config.configuration import reach, root
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.settings import with_region
from nomad_testkit.provision.terraform.variables.inputs import IMAGE, uses, variables_of
from nomad_testkit.settings import Settings

HOST = 'resource "aws_instance" "host" {\n  for_each = var.groups\n  ami = %s\n}\n'
LOCALS = """
locals {
  chosen = var.arm ? var.a : local.other
  other  = coalesce(var.b, data.aws_ami.any.id)
  listed = [var.a, null]
  table  = { servers = { image = var.a, type = var.type }, "clients" = { image = var.b } }
  loop   = local.loop
}
data "aws_ami" "by_id" {
  filter {
    name   = "image-id"
    values = [var.a]
  }
}
"""


def images(folder: Path, *, installed: bool = False) -> dict[str, list[str]]:
    found = variables_of(uses(Module.read(folder, installed=installed), IMAGE))
    return {name: [".".join(path) for path in paths] for name, paths in found.items()}


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("var.a", {"a": [""]}),
        ('"${var.a}"', {"a": [""]}),
        ("local.chosen", {"a": [""], "b": [""]}),
        ('(\n  var.os == "" # why\n  ? var.a\n  : "ami-1"\n)', {"a": [""]}),
        ("coalesce(local.listed...)", {"a": [""]}),
        ("var.amis[var.region]", {"amis": ["*"]}),
        ('lookup(var.amis, "arm", var.b)', {"amis": ["arm"], "b": [""]}),
        ("local.table.servers.image", {"a": [""]}),
        ("local.table[each.key].image", {"a": [""], "b": [""]}),
        ("try(each.value.ami, var.b)", {"groups": ["*.ami"], "b": [""]}),
        ("[for group in var.groups : group.ami if var.on][0]", {"groups": ["*.ami"]}),
        ("{ for key, group in var.groups : key => group }.x.ami", {"groups": ["*.ami"]}),
        ("element(var.groups[*].ami, var.index)", {"groups": ["*.ami"]}),
        ("merge(var.base, { ami = var.a, type = var.type }).ami", {"base": ["ami"], "a": [""]}),
        ("data.aws_ami.by_id.id", {"a": [""]}),
        ('"ami-${var.suffix}"', {}),
        ('format("%s", var.a)', {}),
        ("local.loop", {}),
    ],
)
def test_only_values_are_traced(expression: str, expected: dict[str, list[str]], tmp_path: Path) -> None:
    assert images(write(tmp_path, main=HOST % expression, locals=LOCALS)) == expected


def test_variables_are_traced_through_modules_in_both_syntaxes(tmp_path: Path) -> None:
    template = {"resource": {"aws_launch_template": {"this": {"image_id": "${var.inner}"}}}}
    files = {
        "main": 'module "names" {\n  source = "./names"\n  base = var.server_image\n}\n'
        'module "servers" {\n  source = "./group"\n  inner = module.names.image\n}\n'
        'module "remote" {\n  source = "example/group/aws"\n  ami_id = var.guessed\n  inner = var.client_image\n}\n',
        "names/main.tf": 'output "image" { value = var.base }\n',
        "group/main.tf.json": json.dumps(template),
        "unparsed": 'resource "aws_instance" "größe" {{\n  ami = var.bastion_image\n}\n',
        ".terraform/modules/modules.json": json.dumps({"Modules": [{"Key": "remote", "Dir": "group"}]}),
    }
    write(tmp_path, **files)
    assert set(images(tmp_path)) == {"server_image", "guessed", "bastion_image"}
    assert set(images(tmp_path, installed=True)) == {"server_image", "client_image", "bastion_image"}


def declared(**defaults: object) -> str:
    return "".join(f'variable "{name}" {{ default = {json.dumps(value)} }}\n' for name, value in defaults.items())


@pytest.mark.parametrize(
    ("main", "expected"),
    [
        (declared(server_count="3", client_count=3, server_instance_size="t3.small"), ["server_count", "client_count"]),
        (declared(consul_server_count=3, nomad_server_count=3, workers=2), ["nomad_server_count", "workers"]),
        (
            declared(servers=3, nodes=2, client_disk_size=8)
            + 'resource "aws_autoscaling_group" "clients_asg" { desired_capacity = var.nodes }\n',
            ["servers", "nodes"],
        ),
    ],
)
def test_sizes_go_to_variables_of_usual_names(main: str, expected: list[str], tmp_path: Path) -> None:
    options = {"nomad_example": str(write(tmp_path, main=main)), "nomad_servers": "1", "nomad_clients": "5"}
    example = chosen_example(Settings.load(options=options), "")
    assert {name: int(value) for name, value in example.given.items()} == dict(zip(expected, (1, 5), strict=True))


def test_several_variables_for_a_size_are_named(tmp_path: Path) -> None:
    example = Example.load(write(tmp_path, main=declared(client_count=1, worker_count=1)))
    with pytest.raises(SettingsError, match="each of them by --nomad-var: client_count=N, worker_count=N"):
        example.with_settings(Settings.load(options={"nomad_clients": "2"}))


BY_VARIABLE = 'provider "aws" { region = var.region }\n'


@pytest.mark.parametrize(
    ("main", "options", "expected"),
    [
        ('provider "aws" { region = "eu-west-1" }\n', {}, "eu-west-1"),
        ('provider "aws" { region = "eu-west-1" }\n', {"nomad_region": "us-east-1"}, "us-east-1"),
        ('provider "aws" { region = "eu-west-1" }\n', {"nomad_target": "aws"}, "us-east-1"),
        ('provider "aws" {\n  alias = "b"\n  region = "eu-west-1"\n}\n', {}, "us-east-1"),
        (BY_VARIABLE + declared(region="eu-west-1"), {}, "eu-west-1"),
        (BY_VARIABLE + declared(region="eu-west-1") + OUTPUTS, {}, "us-east-1"),
        (BY_VARIABLE + declared(region="eu-west-1") + OUTPUTS, {"nomad_var": "region=us-west-2"}, "us-west-2"),
        (declared(region="global"), {}, "us-east-1"),
        ('module "vpc" {\n  source = "a/vpc/aws"\n  azs = ["ap-south-1a", "ap-south-1b"]\n}\n', {}, "ap-south-1"),
    ],
)
def test_an_embedded_ec2_is_where_the_configuration_wants_it(
    main: str, options: dict[str, str], expected: str, tmp_path: Path
) -> None:
    settings = Settings.load(options={"nomad_example": str(write(tmp_path, main=main)), **options})
    assert with_region(settings).region == expected


@pytest.mark.parametrize(
    ("expression", "copied", "reached"),
    [
        ('file("../shared/a.sh")', "live", "live"),
        ('"${path.cwd}/../shared/a.sh"', "live", "live"),
        ('"../../key.pem"', "live/test", "."),
        ('"..."', "live/test", "live/test"),
    ],
)
def test_files_above_are_copied_only_if_they_exist(expression: str, copied: str, reached: str, tmp_path: Path) -> None:
    write(tmp_path, **{"live/test/main.tf": f"locals {{ a = {expression} }}\n", "live/shared/a.sh": ""})
    assert (root(tmp_path / "live/test"), reach(tmp_path / "live/test")) == (tmp_path / copied, tmp_path / reached)
