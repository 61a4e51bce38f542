"""What a configuration does outside the target is found, wherever it is written."""

import json
from pathlib import Path

import pytest
from support.cases.configurations import write

from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.guards.preflight import outside

VALUES = {"home": "/root", "url": "http://localhost:4566", "none": ""}
REQUIRED = 'terraform {\n  required_providers {\n    %s = { source = "%s" }\n  }\n}\n'
EXEC = 'resource "terraform_data" "a" {\n  provisioner "%s" {}\n}\n'


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('resource "aws_vpc" "a" {}\nresource "random_id" "a" {}\ndata "cloudinit_config" "a" {}\n', []),
        ('resource "cloudflare_record" "a" {}\nresource "nomad_namespace" "a" {}\n', ["cloudflare", "nomad"]),
        ('data "external" "a" {}\ndata "http" "a" {}\nephemeral "vault_kv" "a" {}\n', ["external", "http", "vault"]),
        ('check "a" {\n  data "http" "a" {}\n}\n', ["http"]),
        (EXEC % "local-exec" + EXEC % "remote-exec", ["local-exec", "remote-exec"]),
        ('removed {\n  from = a.b\n  provisioner "local-exec" {}\n}\n', ["local-exec"]),
        (REQUIRED % ("tls", "someone/shell") + 'resource "tls_script" "a" {}\n', ["shell"]),
        (
            REQUIRED % ("amazon", "registry.terraform.io/hashicorp/aws")
            + 'resource "aws_vpc" "a" { provider = amazon.b }\n',
            [],
        ),
        ('import {\n  to = aws_vpc.a\n  id = "vpc-1"\n}\n', ["import"]),
        ('provider "aws" {\n  endpoints {\n    ec2 = var.url\n  }\n}\n', ["endpoints"]),
    ],
)
@pytest.mark.parametrize("mistake", ["", "locals {{\n"], ids=["parsed", "unparsed"])
def test_providers_and_provisioners_are_found(text: str, expected: list[str], mistake: str, tmp_path: Path) -> None:
    write(tmp_path, main='module "a" { source = "./a" }\n' + mistake, **{"a/main.tofu": text + mistake})
    found = list(outside(Module.read(tmp_path), VALUES | {"url": ""}))
    if mistake:
        assert set(expected) <= set(found)
    write(tmp_path, main=text)
    assert list(outside(Module.read(tmp_path), VALUES)) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('resource "local_file" "a" { filename = "${path.module}/key.pem" }', []),
        ('resource "local_file" "a" { filename = "${var.home}/key.pem" }', ["local_file"]),
        ('resource "local_sensitive_file" "a" { filename = pathexpand("~/.ssh/a") }', ["local_sensitive_file"]),
        ('data "local_file" "a" { filename = "/etc/hostname" }', []),
        ('data "terraform_remote_state" "a" { backend = "s3" }', []),
        ('data "terraform_remote_state" "a" { backend = "consul" }', ["terraform_remote_state"]),
        ('provider "aws" {\n  endpoints {\n    s3 = "https://s3.amazonaws.com"\n    ec2 = var.none\n  }\n}', []),
        ('# resource "vault_policy" "a" {}\nprovider "vault" {}', []),
    ],
)
def test_arguments_decide_for_some(text: str, expected: list[str], tmp_path: Path) -> None:
    assert list(outside(Module.read(write(tmp_path, main=f"{text}\n")), VALUES)) == expected


@pytest.mark.parametrize(
    ("path", "is_outside"),
    [
        ('format("%s/key.pem", var.home)', True),
        ('join("/", [var.home, "key.pem"])', True),
        ('abspath("/etc/hosts")', True),
        ('"${each.value}/${random_id.a.hex}"', True),
        ('"${path.module}/${var.up}/key.pem"', True),
        ('"${var.none}/key.pem"', True),
        ('"${abspath(path.module)}/${random_id.a.hex}"', False),
        ('"${aws_key_pair.a.key_name}.pem"', False),
        ('"${path.module}/../keys/key.pem"', False),
    ],
)
def test_a_computed_path_may_lead_outside(path: str, is_outside: bool, tmp_path: Path) -> None:
    main = f'resource "local_file" "a" {{\n  for_each = {{ a = "keys", b = var.home }}\n  filename = {path}\n}}\n'
    found = outside(Module.read(write(tmp_path, main=main)), VALUES | {"up": "../.."})
    assert found == ({"local_file": ["local_file.a"]} if is_outside else {})


@pytest.mark.parametrize(
    ("files", "installed", "expected"),
    [
        ({}, False, []),
        ({}, True, ["local-exec", "nomad"]),
        ({"a.tf.json": '{"output": {"a": {"value": "${nomad_job.a.id}"}}}'}, False, ["local-exec", "nomad"]),
        ({"more": 'data "nomad_job" "a" {}\n'}, False, ["nomad"]),
    ],
    ids=["will be replaced", "was not replaced", "cannot be replaced", "a lookup"],
)
def test_a_job_counts_unless_a_run_replaces_it(
    files: dict[str, str], installed: bool, expected: list[str], tmp_path: Path
) -> None:
    write(tmp_path, main='resource "nomad_job" "a" {\n  provisioner "local-exec" {}\n}\n', **files)
    assert list(outside(Module.read(tmp_path, installed=installed), {})) == expected


def test_places_are_named_in_installed_modules_and_json(tmp_path: Path) -> None:
    host = {"resource": {"aws_instance": {"a": {"provisioner": [{"local-exec": {"command": "true"}}]}}}}
    modules = [{"Key": "far", "Dir": "far"}, {"Key": "far.inner", "Dir": "far/inner"}]
    files = {
        "main": 'module "far" { source = "example/far/aws" }\n',
        "far/main.tf": "???",
        "far/inner/main.tf.json": json.dumps(host),
        "far/inner/more.tf.json": '[{"data": {"http": {"__a": {}}}, "data": {"aws_vpc": {"a": {}}}}]',
        ".terraform/modules/modules.json": json.dumps({"Modules": modules}),
        ".terraform/providers/registry.opentofu.org/hashicorp/consul/2.0.0/x": "",
        ".terraform/providers/registry.opentofu.org/hashicorp/tls/4.0.0/x": "",
    }
    assert outside(Module.read(write(tmp_path, **files)), {}) == {}
    assert outside(Module.read(tmp_path, installed=True), {}) == {
        "consul": ["installed by init"],
        "http": ["module.far.module.inner.data.http.__a"],
        "local-exec": ["module.far.module.inner.aws_instance.a"],
    }
