"""The jobs of `nomad_job` resources, rendered by a real OpenTofu that cannot install Nomad's provider."""

import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.configurations import Applying, applying, write

from nomad_testkit import Settings, substitutions
from nomad_testkit.provision.terraform import job_plan
from nomad_testkit.provision.terraform.account.first_stage import refuse_undeclared, refuse_unplanned
from nomad_testkit.provision.terraform.changes.second_plan import plan
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import outside
from nomad_testkit.provision.terraform.job_stand_ins import stand_in_for_jobs
from nomad_testkit.provision.terraform.jobs import RenderedJob, planned_jobs, rendered_jobs
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.validation import validate
from nomad_testkit.provision.terraform.workspace import saved_plan
from nomad_testkit.runs.run import Run
from nomad_testkit.wait import Deadline

SECRET = "kept-from-everybody"
TEMPLATE = 'job "${name}" {\n  meta { node = "$${node.unique.name}" }\n}\n'
PROVIDER = """
terraform {
  required_providers {
    nomad = { source = "hashicorp/nomad", version = "2.1.0" }
  }
}
provider "nomad" {
  alias   = "east"
  address = "http://nomad.invalid"
}
"""
MODULE = """
terraform {
  required_providers { nomad = { source = "hashicorp/nomad" } }
}
variable "names" {}
resource "nomad_job" "api" {
  for_each = toset(var.names)
  jobspec  = templatefile("${path.module}/api.hcl", { name = each.key })
}
output "ids" { value = [for job in nomad_job.api : job.id] }
"""
OF_CLUSTER = """
variable "password" {
  default   = "kept-from-everybody"
  sensitive = true
}
resource "terraform_data" "host" {}
module "api" {
  source    = "../api"
  providers = { nomad = nomad.east }
  names     = ["a", "b"]
}
module "far" {
  source = "FAR"
  names  = ["c"]
}
locals {
  plain = file("${path.module}/plain.nomad")
}
resource "nomad_job" "plain" {
  provider = nomad.east
  jobspec  = local.plain # nomad_job.plain
  detach   = false
  hcl2 {
    allow_fs = true
    vars     = { password = var.password, size = 2, host = terraform_data.host.id, on = true }
  }
  timeouts { create = "1m" }
  provisioner "local-exec" { command = "false" }
}
resource nomad_job late {
  count      = 2
  depends_on = [nomad_job.plain]
  jobspec    = <<-EOT
    job "late-${count.index}" {
      meta { host = "${terraform_data.host.id}", after = "${nomad_job.plain.name}", text = "nomad_job.plain.name" }
      # ${var.password} ${timestamp()}
    }
  EOT
  lifecycle { ignore_changes = [jobspec] }
}
resource "nomad_job" "json" {
  json    = true
  jobspec = jsonencode({ Job = { ID = "json" } })
  dynamic "hcl2" {
    for_each = ["x"]
    content {
      vars = { from = hcl2.value }
    }
  }
}
resource "nomad_job" "off" { jobspec = "" }
moved {
  from = nomad_job.old
  to   = module.api.nomad_job.api["a"]
}
resource "terraform_data" "after" {
  depends_on = [nomad_job.late[0]]
  lifecycle { replace_triggered_by = [nomad_job.plain.modify_index] }
}
output "names" { value = concat(nomad_job.late[*].name, module.api.ids, [nomad_job.plain.namespace]) }
output "host" { value = terraform_data.host.id }
"""
APART = """
terraform {
  backend "consul" {}
}
provider "vault" { token = var.token }
variable "token" {}
variable "image" {}
variable "name" {}
variable "sign" { default = "SIGN" }
data "external" "count" { program = ["touch", var.sign] }
data "terraform_remote_state" "cluster" { backend = "consul" }
resource "terraform_data" "hook" {
  provisioner "local-exec" { command = "touch ${var.sign}" }
}
resource "nomad_namespace" "apps" { name = "apps-${terraform.workspace}" }
module "api" {
  source     = "./api"
  providers  = { nomad = nomad.east }
  names      = [var.name]
  depends_on = [nomad_namespace.apps]
}
module "remote" {
  source = "./one"
  name   = data.terraform_remote_state.cluster.outputs.name
}
resource "nomad_job" "spaced" {
  jobspec    = "job \\"spaced\\" { namespace = \\"${nomad_namespace.apps.name}\\" }"
  depends_on = [terraform_data.hook]
}
resource "nomad_job" "unset" {
  jobspec = "job \\"unset\\" {}"
  hcl2 { vars = { image = var.image } }
}
resource "nomad_job" "broken" { jobspec = file("${var.name}.nomad") }
output "count" { value = data.external.count.result }
"""
ONE = """
variable "name" {}
resource "nomad_job" "one" { jobspec = templatefile("${path.module}/../api/api.hcl", { name = var.name }) }
"""


@pytest.fixture
def run(tool: Tool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / tool.path.name).symlink_to(tool.path)
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    return Run.again("nt-20260101-abcdef")


def jobs_of(run: Run, *paths: Path) -> dict[str, RenderedJob]:
    cluster: Any = SimpleNamespace(run_id=run.run_id)
    jobs = rendered_jobs(cluster, paths)
    assert len({job.address for job in jobs}) == len(jobs)
    return {job.address: job for job in jobs}


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def with_stand_ins(tool: Tool, folder: Path, run: Run) -> Applying:
    one = applying(tool, folder, run.folder, environ={"TF_CLI_CONFIG_FILE": os.environ["TF_CLI_CONFIG_FILE"]})
    stand_in_for_jobs(one.workspace, one.runner, Deadline.after(60))
    return one


def test_another_version_is_planned_with_its_var_files_and_the_clusters_values(
    tool: Tool, tmp_path: Path, run: Run
) -> None:
    main = 'variable "tag" {}\nvariable "name" {}\nresource "nomad_job" "a" { jobspec = "${var.name}:${var.tag} TEXT" }'
    deployed = with_stand_ins(tool, write(tmp_path / "branch", main=main), run)
    deployed.workspace.give({"name": "web"})
    base = write(tmp_path / "base", main=main.replace("TEXT", "old"), **{"prod.tfvars": 'tag = "1"'})
    cluster: Any = SimpleNamespace(run_id=run.run_id)
    assert [job.text for job in planned_jobs(cluster, [], base, [base / "prod.tfvars"])] == ["web:1 old"]


def test_the_clusters_jobs_are_rendered_by_its_apply(tool: Tool, tmp_path: Path, run: Run) -> None:
    mine = tmp_path / "mine"
    shutil.copytree(write(mine / "api", main=MODULE, **{"api.hcl": TEMPLATE}), far := mine / "far")
    files = {"plain.nomad": 'job "plain" {\n  meta { text = file("./text.txt") }\n}\n', "text.txt": "read"}
    override = 'resource "nomad_job" "off" { count = 0 }\n'
    folder = write(
        mine / "root", main=OF_CLUSTER.replace("FAR", str(far)), versions=PROVIDER, override=override, **files
    )
    before = contents(mine)
    one = with_stand_ins(tool, folder, run)
    outputs = one.apply()
    assert outputs["names"] == ["late-0", "late-1", "a", "b", "default"]
    copy = Module.read(one.workspace.directory, installed=True)
    assert (outside(copy, {}), [module.errors for module in copy.walk()]) == ({}, [{}, {}, {}])

    jobs = jobs_of(run, mine / "root", mine / "api")
    assert {address: job.template for address, job in jobs.items()} == {
        'module.api.nomad_job.api["a"]': mine / "api/api.hcl",
        'module.api.nomad_job.api["b"]': mine / "api/api.hcl",
        'module.far.nomad_job.api["c"]': None,
        "nomad_job.plain": folder / "plain.nomad",
        **dict.fromkeys(("nomad_job.late[0]", "nomad_job.late[1]", "nomad_job.json")),
    }
    assert jobs['module.api.nomad_job.api["b"]'].text == 'job "b" {\n  meta { node = "${node.unique.name}" }\n}\n'
    late, plain, in_json = (jobs[f"nomad_job.{name}"] for name in ("late[1]", "plain", "json"))
    assert f'host = "{outputs["host"]}", after = "plain", text = "nomad_job.plain.name"' in late.text
    assert 'text = "read"' in plain.text
    assert plain.variables == {"password": SECRET, "size": "2", "host": outputs["host"], "on": "true"}
    assert (json.loads(in_json.text), in_json.variables) == ({"Job": {"ID": "json"}}, {"from": "x"})
    assert SECRET in late.text
    assert SECRET not in repr(jobs) + one.workspace.log.read_text()
    assert plan(one.workspace, one.runner, Deadline.after(60)) == []
    assert len(one.destroy()) == len(jobs) + 2
    assert contents(mine) == before


def test_the_provider_stays_for_other_resources(tool: Tool, tmp_path: Path, run: Run) -> None:
    main = 'resource "nomad_job" "a" { jobspec = "" }\nresource "nomad_namespace" "a" { name = "a" }\n'
    directory = with_stand_ins(tool, write(tmp_path / "mine", main=main, versions=PROVIDER), run).workspace.directory
    assert outside(Module.read(directory, installed=True), {}) == {"nomad": ["nomad_namespace.a"]}
    assert (directory / "versions.tf").read_text() == PROVIDER


def test_a_module_outside_the_copy_is_not_rewritten(tool: Tool, tmp_path: Path, run: Run) -> None:
    before = contents(shared := write(tmp_path / "shared", main='resource "nomad_job" "a" {}\n'))
    one = applying(tool, write(tmp_path / "mine", main='module "a" { source = "./a" }\n'), run.folder)
    (one.workspace.directory / "a").symlink_to(shared)
    assert stand_in_for_jobs(one.workspace, one.runner, Deadline.after(60)) == []
    assert contents(shared) == before


def test_the_provider_keeps_its_address_while_a_module_is_unknown(tool: Tool, tmp_path: Path, run: Run) -> None:
    main = f'resource "nomad_job" "a" {{}}\nmodule "a" {{ source = "{tmp_path}/gone" }}\n'
    directory = with_stand_ins(tool, write(tmp_path / "mine", main=main, versions=PROVIDER), run).workspace.directory
    assert (directory / "versions.tf").read_text() == PROVIDER


def test_a_job_can_be_applied_first(tool: Tool, tmp_path: Path, run: Run) -> None:
    one = with_stand_ins(tool, write(tmp_path / "mine", main='resource "nomad_job" "a" { jobspec = "" }\n'), run)
    one.prepare()
    settings = Settings(apply_first=("nomad_job.a",))
    refuse_undeclared(Module.read(one.workspace.directory, installed=True), settings)
    first = saved_plan(one.workspace, one.runner, tmp_path / "plan", Deadline.after(60), settings.apply_first)
    refuse_unplanned(first or {}, settings)


def test_validation_needs_no_provider_for_jobs(tool: Tool, tmp_path: Path) -> None:
    main = 'resource "nomad_job" "a" {\n  hcl2 {\n    enabled = true\n  }\n  jobspec = var.gone\n}\n'
    example = TerraformExample.of(write(tmp_path, main=PROVIDER + main))
    (error,) = validate(example, Settings(), tool, print).errors
    assert f"on main.tf line {PROVIDER.count(chr(10)) + 5}" in error


@pytest.fixture
def apart(tmp_path: Path) -> Path:
    files = {"api/main.tf": MODULE, "api/api.hcl": TEMPLATE, "one/main.tf": ONE, "terraform.tfvars": 'name = "a"\n'}
    return write(tmp_path / "mine/jobs", main=APART.replace("SIGN", str(tmp_path / "sign")), versions=PROVIDER, **files)


def test_a_configuration_of_its_own_is_only_planned(apart: Path, tmp_path: Path, run: Run) -> None:
    before = contents(tmp_path / "mine"), contents(run.folder)
    with substitutions.collected() as stated:
        jobs = jobs_of(run, apart.parent)
    assert {address: job.text for address, job in jobs.items() if not job.obstacle} == {
        'module.api.nomad_job.api["a"]': 'job "a" {\n  meta { node = "${node.unique.name}" }\n}\n',
        "nomad_job.spaced": 'job "spaced" { namespace = "apps-default" }',
    }
    remote, unset, broken = (
        jobs[one] for one in ("module.remote.nomad_job.one", "nomad_job.unset", "nomad_job.broken")
    )
    assert remote.obstacle.startswith("it needs data.terraform_remote_state.cluster, and ")
    assert remote.template == apart / "api/api.hcl"
    assert "has no value for image; " in unset.obstacle
    assert 'no file exists at "a.nomad"' in broken.obstacle
    assert len(jobs) == 5
    assert [str(apart) in line for line in stated] == [True]
    assert not (tmp_path / "sign").exists()
    assert (contents(tmp_path / "mine"), contents(run.folder)) == before


def test_a_copy_that_could_reach_out_is_not_planned(tmp_path: Path, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    main = 'resource "nomad_job" "a" { jobspec = "a" }\nresource "random_id" "a" { byte_length = 1 }\n'
    monkeypatch.setattr(job_plan, "rewrite_files", lambda folder, change: None)
    (job,) = jobs_of(run, write(tmp_path / "mine", main=main)).values()
    assert (job.address, job.text) == ("nomad_job.a", "")
    assert "hashicorp/random could not be removed" in job.obstacle


def test_jobs_in_the_json_syntax_are_listed_with_the_reason(tmp_path: Path, run: Run) -> None:
    document = json.dumps({"resource": {"nomad_job": {"a": {"jobspec": "a"}}}})
    (job,) = jobs_of(run, write(tmp_path / "mine", **{"main.tf.json": document})).values()
    assert job.address == "nomad_job.a"
    assert "found main.tf.json; expected only files in the native syntax" in job.obstacle
