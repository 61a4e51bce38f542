"""With a real OpenTofu: the values that `init` writes are applied, and literal sizes and zone ids give way."""

import logging
import shutil
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.command_line import json_answer

from nomad_testkit import pending_changes, reapply, substitutions
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.onboarding.obstacles import night
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import Target

log = logging.getLogger(__name__)

HERE = Path(__file__).parent
SHAPES = """
variable "ami" {}
locals { names = toset(["a", "b", "c"]) }
resource "aws_instance" "server" {
  for_each      = local.names
  ami           = var.ami
  instance_type = "t3.small"
}
resource "aws_eip" "server" {
  for_each = local.names
  instance = aws_instance.server[each.key].id
}
resource "aws_launch_template" "pool" { image_id = var.ami }
resource "aws_autoscaling_group" "pool" {
  for_each           = { client = 3, vault = 2 }
  min_size           = each.value
  max_size           = each.value
  availability_zones = ["us-east-1a"]
  launch_template { id = aws_launch_template.pool.id }
}
output "sizes" {
  value = 1
  precondition {
    condition     = [length(aws_eip.server), [for one in aws_autoscaling_group.pool : one.max_size]] == [1, [1, 2]]
    error_message = "The sizes are wrong."
  }
}
"""


@pytest.fixture
def repository(tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    monkeypatch.setenv("NOMAD_TESTKIT_TERRAFORM", str(tofu))
    monkeypatch.chdir(folder := write(tmp_path / "repository"))
    return folder


def require_a_plan() -> None:
    answer = json_answer("init")
    assert (answer["obstacles"], answer["not_validated"]) == ([], [])
    assert "plan` succeeds" in answer["validated"][-1]


def test_the_written_values_pass_the_plan(repository: Path) -> None:
    shutil.copytree(HERE / "required", repository, dirs_exist_ok=True)
    require_a_plan()


def test_the_sizes_of_a_for_each_are_planned(repository: Path) -> None:
    ini = "[pytest]\nnomad_infrastructure = .\nnomad_servers = 1\nnomad_clients = 1\n"
    write(repository, main=SHAPES, **{"pytest.ini": ini})
    require_a_plan()


def test_both_versions_of_a_literal_cluster_have_the_asked_size(
    nomad_target: Target, tofu: Path, tmp_path: Path
) -> None:
    settings = Settings(example=str(HERE / "literal"), servers=1, clients=1, terraform=tofu, artifacts=tmp_path)
    example = chosen_example(settings, "")
    with (
        substitutions.collected() as lines,
        deployed(settings, example, target=nomad_target, progress=log.info) as cluster,
    ):
        assert dict(cluster.sizes) == {"server": 1, "client": 1}
        assert [node["Status"] for node in cluster.nomad.nodes()] == ["ready"]
        assert not pending_changes(cluster)
        hosts = {host.instance.instance_id for host in cluster.hosts}
        reapply(cluster, directory=shutil.copytree(HERE / "literal", tmp_path / "next"))
        assert {host.instance.instance_id for host in cluster.hosts} == hosts
    assert "an empty hosted zone, corp.example, stands in for the zone Z0PRODUCTION" in lines
    assert sum(line.startswith(("nomad_servers = 1 stands in", "nomad_clients = 1 stands in")) for line in lines) == 2
