"""The kit's own reading of a configuration has the same `terraform.workspace` as Terraform."""

from pathlib import Path

import pytest
from support.cases.configurations import write

from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.module_tree import SELECTION, Module
from nomad_testkit.provision.terraform.environment import other_workspace
from nomad_testkit.provision.terraform.guards.tracing import Tracer

QUEUE = 'resource "aws_sqs_queue" "a" { name = "${terraform.workspace}-jobs" }'


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return write(tmp_path, main='module "m" { source = "./m" }', **{"m/main.tf": QUEUE, SELECTION: "prod"})


@pytest.mark.parametrize(("chosen", "name"), [(None, "default-jobs"), ("dev", "dev-jobs")])
def test_the_users_own_selection_does_not_count(folder: Path, chosen: str | None, name: str) -> None:
    (queue,) = Scope(Module.read(folder, workspace=chosen), Inputs({}, {})).walk()
    assert queue.get("name") == name


def test_the_plans_guard_has_the_workspace_of_the_copy(folder: Path) -> None:
    change = {"address": "module.m.aws_sqs_queue.a", "mode": "managed", "type": "aws_sqs_queue", "name": "a"}
    plan = {"resource_changes": [change | {"change": {"actions": ["create"], "after": {}}}]}
    tracer = Tracer(plan, Module.read(folder, installed=True))
    (queue,) = tracer.planned
    assert tracer.trace(queue, "name").value == "prod-jobs"


def test_a_selection_that_equals_the_setting_needs_no_warning(folder: Path) -> None:
    assert other_workspace({}, folder, "dev") == "the selected workspace prod"
    assert other_workspace({"TF_WORKSPACE": "dev"}, folder, "dev") == ""
