"""Which AMI of a set each place of a configuration gets."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.configurations import write

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.amis.sets import ami_variables, check_ami_set, labels_of, match_ami_set
from nomad_testkit.errors import DeployError, SettingsError
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.terraform.ami_sets.giving import OVERRIDE, give_amis
from nomad_testkit.provision.terraform.ami_sets.places import Kind
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings

TEMPLATE = """
variable "team" { default = "acme" }
locals { stamp = regex_replace(timestamp(), "[- TZ:]", "") }
source "amazon-ebs" "server" {
  ami_name = "${var.team}-brain-${local.stamp}"
  tags     = { Tier = "control" }
}
source "amazon-ebs" "client" {
  ami_name = "${var.team}-muscle-{{timestamp}}"
  tags     = { Tier = "work" }
}
build { sources = ["source.amazon-ebs.server", "source.amazon-ebs.client"] }
"""
AMIS = {"server": "ami-00000001", "client": "ami-00000002"}


def host(name: str, ami: str, more: str = "") -> str:
    return f'resource "aws_instance" "{name}" {{\n  ami = {ami}\n  {more}\n}}\n'


def lookup(name: str, pattern: str, by: str = "name", more: str = 'owners = ["self"]') -> str:
    return f'data "aws_ami" "{name}" {{\n  {more}\n  filter {{\n name = "{by}"\n values = ["{pattern}"]\n }}\n}}\n'


def looking(name: str, pattern: str, by: str = "name") -> str:
    return lookup(name, pattern, by) + host(name, f"data.aws_ami.{name}.id")


def taking(name: str, variable: str) -> str:
    return f'variable "{variable}" {{}}\n' + host(name, f"var.{variable}")


BY_NAME = looking("a", "acme-brain-*") + looking("b", "acme-muscle-*")
UBUNTU = lookup("u", "ubuntu-server-*", more='owners = ["099720109477"]')
PARAMETER = """
data "aws_ssm_parameter" "p" {
  for_each = { a = "server", b = "client" }
  name     = "/ami/${each.value}"
}
"""


def inputs(folder: Path, main: str, *ami_for: str) -> tuple[Example, Settings, dict[str, Recipe]]:
    write(folder, main=main, **{"a.pkr.hcl": TEMPLATE, "pool/main.tf": taking("this", "image")})
    recipes = {name: Recipe(folder / "a.pkr.hcl", f"*.{name}") for name in AMIS}
    return Example.load(folder), Settings.load(options={"nomad_ami_for": ami_for}), recipes


@pytest.mark.parametrize(
    "main",
    [
        BY_NAME,
        BY_NAME.replace('"a" {\n  owners', '"client" {\n  owners').replace("ami.a.", "ami.client."),
        looking("a", "control", "tag:Tier") + looking("b", "work", "tag:Tier"),
        looking("a", "prod-nomadserver-*") + looking("b", "prod-workers-*"),
        taking("a", "server_ami") + taking("b", "nomad_clients_image"),
        'variable "amis" { default = {server = "x", client = "y"} }\n'
        + host("a", 'var.amis["server"]')
        + host("b", "var.amis.client"),
        PARAMETER + "".join(host(one, f'nonsensitive(data.aws_ssm_parameter.p["{one}"].value)') for one in "ab"),
        BY_NAME + UBUNTU + host("client_proxy", "data.aws_ami.u.id"),
        BY_NAME + taking("vpn_server", "vpn_ami") + taking("db", "db_ami"),
    ],
)
def test_each_host_gets_its_ami(tmp_path: Path, main: str) -> None:
    matching = match_ami_set(*inputs(tmp_path, main))
    resources = [place.address for place in matching.places if place.kind is Kind.RESOURCE]
    found = {address: name for address, name in matching.names.items() if address in resources}
    assert (found, matching.problems) == ({"aws_instance.a": "server", "aws_instance.b": "client"}, [])


@pytest.mark.parametrize(
    ("main", "problem", "lines"),
    [
        (
            lookup("x", "acme-*") + host("server", "data.aws_ami.x.id") + host("client", "data.aws_ami.x.id"),
            "aws_instance.server fits server and client",
            ["aws_instance.server=server", "aws_instance.client=client"],
        ),
        (
            taking("server", "one") + taking("pool", "two"),
            "the AMI client fits no lookup, variable or resource",
            ["aws_instance.pool=client"],
        ),
        (
            BY_NAME + taking("vault_server", "vault_server_ami"),
            "aws_instance.vault_server fits none of server, client",
            ["aws_instance.vault_server=server"],
        ),
    ],
)
def test_an_unclear_match_is_refused_with_lines_that_solve_it(
    tmp_path: Path, main: str, problem: str, lines: list[str]
) -> None:
    with pytest.raises(SettingsError, match=problem) as raised:
        check_ami_set(*inputs(tmp_path, main))
    assert str(raised.value).partition("nomad_ami_for =")[2].split() == lines
    check_ami_set(*inputs(tmp_path, main, *lines))


@pytest.mark.parametrize(
    ("line", "error"), [("aws_instance.c=client", "found no place"), ("aws_instance.a=clint", "did you mean client")]
)
def test_a_wrong_choice_is_refused(tmp_path: Path, line: str, error: str) -> None:
    with pytest.raises(SettingsError, match=f"option --nomad-ami-for: .*{error}"):
        check_ami_set(*inputs(tmp_path, BY_NAME, line))


def test_a_module_that_is_not_installed_may_still_take_an_ami(tmp_path: Path) -> None:
    main = taking("server", "one") + 'module "%s" {\n source = "acme/%s/aws"\n}\n'
    check_ami_set(*inputs(tmp_path, main % ("pool", "nomad-clients")))
    with pytest.raises(SettingsError, match="the AMI client fits no"):
        check_ami_set(*inputs(tmp_path, main % ("vpc", "vpc")))


def test_a_variable_for_two_roles_is_no_amis_own(tmp_path: Path) -> None:
    main = taking("a", "server_ami") + taking("server", "shared") + host("client", "var.shared")
    assert ami_variables(*inputs(tmp_path, main)) == {"server_ami": "server"}


def test_a_legacy_template_has_labels(tmp_path: Path) -> None:
    builder = {"type": "amazon-ebs", "ami_name": "{{user `base`}}-{{isotime | clean_resource_name}}"}
    write(tmp_path, **{"a.json": json.dumps({"variables": {"base": "web-{{timestamp}}"}, "builders": [builder]})})
    assert labels_of({"web": Recipe(tmp_path / "a.json")}) == {"web": {"name": "web-0-0"}}


def give(folder: Path, main: str, *, exists: bool = True) -> dict[str, Any]:
    example = inputs(folder, main)[0]
    assert isinstance(example, TerraformExample)
    ec2 = SimpleNamespace(describe_images=lambda **_: {"Images": [{"OwnerId": "123"}] if exists else []})
    target: Any = SimpleNamespace(client=lambda _: ec2, region="us-east-1")
    return give_amis(Values(example, Module.read(folder), Settings(amis=AMIS), False), {}, folder, target, print)


def test_variables_get_their_amis_without_an_override(tmp_path: Path) -> None:
    pools = 'variable "pools" { default = {gpu_workers = {ami = "x", size = 2}} }\n'
    main = taking("a", "server_ami") + pools + host("b", "each.value.ami", "for_each = var.pools")
    expected = {"server_ami": AMIS["server"], "pools": {"gpu_workers": {"ami": AMIS["client"], "size": 2}}}
    assert give(tmp_path, main) == expected
    assert not (tmp_path / OVERRIDE).exists()


def test_a_lookup_asks_for_its_ami_by_id(tmp_path: Path) -> None:
    give(tmp_path, looking("a", "server-*") + looking("b", "client-*"))
    first = (tmp_path / OVERRIDE).read_text().split("\n}\n")[0]
    assert first.startswith('data "aws_ami" "a" {\n  owners = ["123"]')
    assert f'name = "image-id"\n    values = ["{AMIS["server"]}"]' in first


def test_an_unknown_ami_is_refused(tmp_path: Path) -> None:
    with pytest.raises(DeployError, match="found no AMI ami-00000001 for server"):
        give(tmp_path, taking("server", "one") + taking("client", "two"), exists=False)


def test_one_ami_contradicts_a_set_unless_it_has_precedence() -> None:
    one, several = {"nomad_ami": AMIS["server"]}, {"nomad_amis": [f"client={AMIS['client']}"]}
    assert Settings.load(options=one, ini=several).amis == {}
    assert Settings.load(options=several, ini=one).ami is None
    with pytest.raises(SettingsError, match="--nomad-ami gives all hosts one AMI"):
        Settings.load(options={**one, **several})
