"""What a configuration expects in its account, read from its files; tests/hosts/terraform applies what is printed."""

import textwrap
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.configurations import write

from nomad_testkit import Example
from nomad_testkit.errors import ExampleError, SettingsError, TerraformError, full_message
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.account.lookups import MissingLookup, advice, explain_failure, missing_lookups
from nomad_testkit.provision.terraform.account.setup import with_setup
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import preflight
from nomad_testkit.provision.terraform.messages import Failure
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.settings import Settings
from nomad_testkit.wait import Deadline

EVERY_KIND = Path(__file__).parents[3] / "hosts/terraform/lookups"
SHARED = """
variable "env" { default = "test" }
variable "enabled" { default = false }
variable "unset" {}
variable "secret" {
  default   = "kept-from-everybody"
  sensitive = true
}
locals {
  names = { a = "x", b = "y" }
  cycle = local.cycle
}
data "aws_region" "this" {}
"""
BUCKET = 'resource "aws_s3_bucket" "own" { bucket = "own" }\n'
MODULE = 'variable "name" {}\nresource "aws_s3_bucket" "this" { bucket = var.name }\n'
MODULE += 'output "bucket" { value = aws_s3_bucket.this.bucket }\noutput "id" { value = aws_s3_bucket.this.id }\n'


def block(header: str, *lines: str) -> str:
    return f"{header} {{\n" + "".join(f"  {line}\n" for line in lines) + "}\n"


def bucket(*lines: str) -> str:
    return block('data "aws_s3_bucket" "it"', *lines)


def host(*lines: str) -> str:
    return block('resource "aws_instance" "it"', *lines)


def missing(folder: Path, main: str, **settings: Any) -> list[MissingLookup]:
    example = TerraformExample.of(write(folder / "mine", main=SHARED + main, **{"store/main.tf": MODULE}))
    return missing_lookups(example, Settings(**settings))


@pytest.mark.parametrize(
    ("lines", "names"),
    [
        (['bucket = "${var.env}-${data.aws_region.this.name}"'], ["test-us-east-1"]),
        (['bucket = format("%s-%02d", upper(var.env), 1 + 1)'], ["TEST-02"]),
        (['bucket = var.enabled || var.env != "test" ? "a" : try(local.names.c, local.names["b"])'], ["y"]),
        (["for_each = local.names", 'bucket = join("-", [each.key, each.value])'], ["a-x", "b-y"]),
        (['for_each = { for key, one in local.names : one => key if key != "a" }', "bucket = each.value"], ["b"]),
        (["count = 2", 'bucket = "b${count.index}"'], ["b0", "b1"]),
        (["count = var.enabled ? 1 : 0", 'bucket = "off"'], []),
        (['bucket = "${var.unset}-a"'], ["REPLACE_ME(var.unset)-a"]),
        (["bucket = var.secret"], ["REPLACE_ME(var.secret)"]),
        (['bucket = md5("a")'], ["REPLACE_ME"]),
        (["bucket = local.cycle"], ["REPLACE_ME"]),
    ],
)
def test_names_are_computed(tmp_path: Path, lines: list[str], names: list[str]) -> None:
    found = missing(tmp_path, bucket(*lines))
    assert [one.what for one in found] == [f'aws_s3_bucket "{name}"' for name in names]
    assert all(f'= "{name}"\n' in one.resources for name, one in zip(names, found, strict=True))


STORE = block('module "store"', 'source = "./store"', 'name = "${var.unset}-a"')
STORES = block('module "store"', 'source = "./store"', "for_each = local.names", "name = each.value")


@pytest.mark.parametrize(
    ("main", "first"),
    [
        (BUCKET + bucket('bucket = "own"'), "aws_s3_bucket.own"),
        (STORE + bucket("bucket = module.store.bucket"), "module.store.aws_s3_bucket.this"),
        (STORES + bucket('bucket = "y"'), 'module.store["b"].aws_s3_bucket.this'),
    ],
)
def test_what_the_configuration_creates_is_applied_first(tmp_path: Path, main: str, first: str) -> None:
    (found,) = missing(tmp_path, main)
    assert (found.apply_first, found.resources) == (first, "")
    assert advice([found], Settings()).endswith(f"nomad_apply_first =\n        {first}")
    assert missing(tmp_path, main, apply_first=(first,)) == []


@pytest.mark.parametrize(
    "main",
    [
        BUCKET + bucket("bucket = aws_s3_bucket.own.bucket"),
        BUCKET + bucket('bucket = "own"', "depends_on = [aws_s3_bucket.own]"),
        STORE + bucket("bucket = module.store.id"),
        block('module "far"', 'source = "a/b/aws"') + bucket("bucket = module.far.bucket"),
        block('data "aws_vpc" "it"', "default = true")
        + block('data "aws_subnets" "it"', "vpc_id = data.aws_vpc.it.id"),
        block('data "aws_vpc" "it"', "id = var.unset"),
        block('data "aws_ssm_parameter" "it"', 'name = "/aws/service/debian/release/12/latest/amd64"'),
        block('data "aws_kms_key" "it"', 'key_id = "alias/aws/ebs"'),
        block('data "aws_iam_policy" "it"', 'name = "AmazonSSMManagedInstanceCore"'),
        block(
            'resource "aws_iam_role_policy_attachment" "it"', 'policy_arn = "arn:aws:iam::aws:policy/ReadOnlyAccess"'
        ),
        host("key_name = var.env"),
        host('key_name = "own"') + block('resource "aws_key_pair" "it"', 'key_name = "own"'),
    ],
)
def test_what_an_empty_cloud_satisfies_is_not_listed(tmp_path: Path, main: str) -> None:
    assert missing(tmp_path, main) == []


@pytest.mark.parametrize(
    ("main", "text"),
    [
        (host('key_name = "ops"'), 'key_name   = "ops"'),
        (block('resource "aws_launch_template" "it"', 'iam_instance_profile { name = "a" }'), 'profile "a", for'),
        (host('vpc_security_group_ids = ["sg-1"]'), "the cloud chooses each id, so take it from a variable"),
        (block('data "aws_route53_zone" "it"', "zone_id = var.env"), 'output "env" {\n      value = aws_route53_zone.'),
        (bucket('bucket = "a$${b}$c"'), '= "a$${b}$c"'),
        (
            'variable "cluster_name" { default = "a" }\n' + bucket("bucket = var.cluster_name"),
            "also set nomad_var = cluster_name=a, or each run",
        ),
        (BUCKET + block('data "aws_s3_object" "it"', 'bucket = "own"', 'key = "a"'), "so it has to upload it too"),
    ],
)
def test_advice(tmp_path: Path, main: str, text: str) -> None:
    said = advice(missing(tmp_path, main), Settings())
    assert text in said
    assert "nomad_setup" in said


def test_nothing_is_missing_once_the_advice_is_followed(tmp_path: Path) -> None:
    example = TerraformExample.of(EVERY_KIND)
    found = missing_lookups(example, Settings())
    first, half = tuple(one.apply_first for one in found if one.apply_first), len(found) - 8
    setup = write(tmp_path, main="\n".join(one.resources for one in found[:half]))
    rest = missing_lookups(example, Settings(setup=setup, apply_first=first))
    assert 0 < len(rest) < 8
    write(setup, more=textwrap.dedent("\n".join(one.resources for one in rest)))
    assert missing_lookups(example, Settings(setup=setup, apply_first=first)) == []
    headers = [line for file in setup.iterdir() for line in file.read_text().splitlines() if line[:1].isalpha()]
    assert len(headers) == len(set(headers))


def test_a_name_that_only_terraform_can_compute_comes_from_its_error(tmp_path: Path) -> None:
    example = TerraformExample.of(write(tmp_path, main=bucket('bucket = md5("a")')))
    failed = [Failure("data.aws_s3_bucket.it", "reading S3 (Simple Storage) Bucket (0cc175): couldn't find resource: ")]
    assert [one.what for one in missing_lookups(example, Settings(), failed=failed)] == ['aws_s3_bucket "0cc175"']


def test_a_name_that_is_used_before_its_resource_exists_is_applied_first(tmp_path: Path) -> None:
    main = host('key_name = "own"') + block('resource "aws_key_pair" "it"', 'key_name = "own"')
    failed = [Failure("aws_instance.it", "InvalidKeyPair.NotFound: The key pair 'own' does not exist")]
    (found,) = missing_lookups(TerraformExample.of(write(tmp_path, main=main)), Settings(), failed=failed)
    assert found.apply_first == "aws_key_pair.it"


@pytest.mark.parametrize("setup", ['module "far" { source = "a/b/aws" }', BUCKET.replace('= "own"', '= md5("a")')])
def test_a_setup_that_cannot_be_judged_is_trusted(tmp_path: Path, setup: str) -> None:
    assert missing(tmp_path, bucket('bucket = "a"'), setup=write(tmp_path / "setup", main=f"{setup}\n")) == []


def test_a_setup_is_not_applied_on_aws(tmp_path: Path) -> None:
    example, said = TerraformExample.of(write(tmp_path, main=BUCKET)), list[str]()
    run, target = Mock(spec=[]), Mock(spec=["is_real_account"], is_real_account=True)
    context = Context(run, "", target, {}, Settings(setup=tmp_path / "setup"), said.append)
    assert with_setup(example, context, Deadline.after(1), said.append) is example
    assert said == [f"{tmp_path / 'setup'} is not applied: on AWS, the configuration uses what the account has"]


def test_a_failure_lists_what_has_failed_or_will_but_not_what_was_found(tmp_path: Path) -> None:
    main = bucket('bucket = "made-by-hand"') + host('key_name = "ops"')
    main += "".join(block(f'data "aws_lambda_function" "{name}"', f'function_name = "{name}"') for name in "ab")
    example, error = TerraformExample.of(write(tmp_path, main=main)), TerraformError("failed")
    failures = [Failure("data.aws_lambda_function.a", "not found"), Failure("data.aws_lambda_function.b", "multiple")]
    runner = Runner(Tool(tmp_path, "", ""), tmp_path, {}, tmp_path, (), failures, ["data.aws_s3_bucket.it"])
    explain_failure(error, runner, example, Settings())
    listed = [line.split(", for ")[1] for line in full_message(error).splitlines() if line.startswith("  - ")]
    assert sorted(listed) == [
        "aws_instance.it",
        "data.aws_lambda_function.a; add the arguments that the resource requires",
    ]


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"setup": "nowhere"}, "found .*nowhere, which does not exist"),
        ({"setup": "."}, r"found no \*.tf in"),
        ({"setup": "mine"}, "the example itself"),
        ({"setup": "unset"}, "no value for 1 required variable.*your cluster's variables do not reach it"),
        ({"setup": "outside"}, "can act outside the target.*cloudflare"),
        ({"setup": "far"}, "expected us-east-1, the region of the target"),
        ({"apply_first": "aws_s3_bucket.onw"}, "does not declare; did you mean '?aws_s3_bucket.own"),
        ({"apply_first": "aws_s3_bucket.this"}, "did you mean module.store.aws_s3_bucket.this"),
        ({"apply_first": "module.store.aws_vpc.main"}, "does not declare"),
    ],
)
def test_bad_settings_are_refused_before_anything_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, settings: dict[str, str], text: str
) -> None:
    monkeypatch.chdir(tmp_path)
    write(tmp_path / "unset", main='variable "team" {}\n')
    write(tmp_path / "outside", main='resource "cloudflare_record" "www" {}\n')
    write(tmp_path / "far", main='provider "aws" { region = "eu-west-1" }\n')
    main = BUCKET + block('module "store"', 'source = "./store"', 'name = "a"')
    example = TerraformExample.of(write(tmp_path / "mine", main=main, **{"store/main.tf": MODULE}))
    with pytest.raises(SettingsError, match=f"(?s){next(iter(settings)).replace('_', '.')}.*{text}"):
        preflight(example, Settings.load(options={f"nomad_{name}": value for name, value in settings.items()}))


def test_an_output_of_the_setup_sets_a_required_variable_but_not_on_aws(tmp_path: Path) -> None:
    setup = write(tmp_path / "setup", main='output "zone" { value = "a" }\n')
    main = 'variable "zone" {}\n' + block('module "far"', 'source = "a/b/aws"')
    example = TerraformExample.of(write(tmp_path / "mine", main=main))
    preflight(example, Settings(setup=setup, apply_first=("module.far.aws_vpc.this[0]",)))
    with pytest.raises(ExampleError, match="no value for 1 required variable"):
        preflight(example, Settings(setup=setup, target="aws"))
    with pytest.raises(SettingsError, match=r"expected a Terraform configuration for this setting"):
        preflight(Example.load("nomad-consul-colocated-cluster"), Settings(setup=setup))
