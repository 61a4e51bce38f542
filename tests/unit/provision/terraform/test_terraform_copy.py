"""What may be left out of a copy, which constraints conflict, and which states a run may read."""

import pytest
from support.cases.configurations import write

from nomad_testkit.errors import UsageError
from nomad_testkit.provision.terraform.config.constraints import conflicts
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.copy.refused import Refused
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import preflight
from nomad_testkit.provision.terraform.tool import is_too_new
from nomad_testkit.settings import Settings

API = 'resource "aws_api_gateway_rest_api" "a" {}\n'
ID = "aws_api_gateway_rest_api.a.id"
CALL = 'module "m" {{\n source = "./m"\n {}\n}}\n'.format
HOST = 'resource "aws_instance" "a" {{\n user_data = {}\n}}\n'.format
WITH_API = {"m/main.tf": API + f'output "id" {{ value = {ID} }}\noutput "other" {{ value = 1 }}'}
STACK = 'resource "aws_cloudformation_stack" "a" { template_body = aws_launch_template.a.id }'


@pytest.mark.parametrize(
    ("files", "why"),
    [
        ({"main": API + HOST(1) + f'output "a" {{ value = {ID} }}'}, ""),
        ({"main": CALL("") + HOST("module.m.other")} | WITH_API, ""),
        ({"main": API + CALL(f"a = {ID}\n b = 1"), "m/main.tf": HOST("var.b")}, ""),
        ({"main": API + HOST(f"<<E\necho\n${{{ID}}}\nE")}, "aws_instance.a depends"),
        ({"main": API + f'locals {{ a = {ID} }}\ndata "a" "a" {{ b = local.a }}\n' + HOST("data.a.a.b")}, "depends"),
        ({"main": CALL("count = 1") + HOST("module.m[0].id")} | WITH_API, "depends"),
        ({"main": CALL("") + HOST("jsonencode(module.m)")} | WITH_API, "depends"),
        ({"main": API + CALL(f"a = {ID}"), "m/main.tf": HOST("var.a")}, "module.m.aws_instance.a depends"),
        ({"main": API + CALL("depends_on = [aws_api_gateway_rest_api.a]"), "m/main.tf": HOST(1)}, "depends"),
        ({"main": API + HOST(f"local.a[{ID}]")}, "depends"),
        ({"main": STACK}, "may launch hosts"),
        ({"main": API, "b": "{{{"}, "b.tf, which cannot be parsed"),
        ({"a.tf.json": '{"resource": {"aws_batch_job_queue": {"a": {}}}}'}, "JSON syntax"),
    ],
)
def test_only_what_no_host_needs_is_left_out(tmp_path, files, why):
    found = Refused.find(Module.read(write(tmp_path, **files)), {})
    assert (len(found.dispensable), len(found.needed)) == ((0, 1) if why else (1, 0))
    assert why in found.obstacle()


def test_a_resource_that_is_switched_off_stays(tmp_path):
    root = Module.read(write(tmp_path, main=API.replace("{}", "{ count = var.on ? 1 : 0 }")))
    assert [len(Refused.find(root, {"on": on}).dispensable) for on in (False, True)] == [0, 1]


@pytest.mark.parametrize(
    ("own", "of_module", "chosen", "conflict"),
    [
        ("~> 4.0", ">= 6.0", {}, True),
        ("4.1.0", "4.2.0", {}, True),
        ("< 5", ">= 5.0.0", {}, True),
        ("~> 4.0", ">= 6.0", {"aws": "6.1.0"}, False),
        ("> 4.1.0", "< 4.2", {}, False),
        ("< 5", "< 4", {}, False),
    ],
)
def test_conflicting_constraints(tmp_path, own, of_module, chosen, conflict):
    requires = 'terraform {{\n required_providers {{\n aws = {{ version = "{}" }}\n}}\n}}\n'.format
    root = Module.read(write(tmp_path, main=requires(own) + CALL(""), **{"m/main.tf": requires(of_module)}))
    assert [one.of_modules for one in conflicts(root, chosen)] == ([of_module] if conflict else [])


@pytest.mark.parametrize(
    ("pin", "is_old"),
    [
        ("1.2.9", True),
        (">= 0.12, < 1.9", True),
        ("~> 0.13.0", True),
        ("", False),
        ("1.12.0", False),
        ("!= 1.9.0", False),
    ],
)
def test_only_an_old_pin_is_lifted(pin, is_old):
    assert is_too_new("1.9.0", pin) == is_old


@pytest.mark.parametrize(
    ("backend", "line", "target", "named"),
    [
        ("remote", "", "embedded", "name the root module of each state in nomad_remote_states"),
        ("remote", "typo low", "embedded", "whose state is outside the target"),
        ("s3", "a low", "aws", "on AWS would read the real state"),
        ("s3", "a top", "embedded", "which reads that state itself"),
        ("s3", "a .", "embedded", "found no *.tf"),
        ("s3", "a low", "embedded", "var=NAME=VALUE at the end of its line"),
    ],
)
def test_a_state_without_an_answer_is_refused(tmp_path, monkeypatch, backend, line, target, named):
    monkeypatch.chdir(write(tmp_path / "low", main='variable "a" {}').parent)
    top = write(tmp_path / "top", main=f'data "terraform_remote_state" "a" {{ backend = "{backend}" }}')
    with pytest.raises(UsageError) as caught:
        preflight(TerraformExample.of(top), Settings.load(ini={"nomad_remote_states": line, "nomad_target": target}))
    assert (named in str(caught.value), "allow" in str(caught.value)) == (True, False), caught.value
