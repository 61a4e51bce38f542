"""The stages of a first apply in an AWS account (moto); a script stands in for the program."""

import json
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.configurations import write
from support.fakes.moto_account import PUBLIC_KEY, REGION, moto_account

from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import apply_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import default_network
from nomad_testkit.wait import Deadline

PROGRAM = """#!/bin/sh
here=$(dirname "$0")
case $1 in
  version) echo "OpenTofu v1.10.10" ;;
  init) mkdir -p .terraform; echo '{"backend": {"type": "local", "config": {}}}' > .terraform/terraform.tfstate ;;
  plan) case "$*" in *-target=aws_sqs_queue.first*) echo first ;; *) echo second ;; esac > stage; exit 2 ;;
  show) cat "$here/$(cat stage).json" ;;
  apply) case "$*" in */plan) cat stage ;; *) echo unplanned ;; esac >> "$here/applied" ;;
esac
"""


@pytest.mark.parametrize(
    ("taken", "applied", "text"),
    [("first", [], "Nothing has been applied"), ("second", ["first"], "Only the first stage has been applied")],
)
def test_no_stage_is_applied_before_its_plan_is_judged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, taken: str, applied: list[str], text: str
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    main = ""
    for name in ("first", "second"):
        main += f'resource "aws_sqs_queue" "{name}" {{ name = "{name}" }}\n'
        queue = {"address": f"aws_sqs_queue.{name}", "type": "aws_sqs_queue", "mode": "managed"}
        plan = {"resource_changes": [{**queue, "change": {"actions": ["create"], "after": {"name": name}}}]}
        write(tmp_path, **{f"{name}.json": json.dumps(plan)})
    (tmp_path / "applied").touch()
    (tmp_path / "tofu").write_text(PROGRAM)
    (tmp_path / "tofu").chmod(0o755)
    settings = Settings(target="aws", terraform=tmp_path / "tofu", apply_first=("aws_sqs_queue.first",))
    with moto_account(monkeypatch) as client:
        client("sqs").create_queue(QueueName=taken)
        target: Any = SimpleNamespace(
            name="aws",
            region=REGION,
            is_real_account=True,
            inbound_cidrs=(),
            **dict.fromkeys(("endpoint_url", "credentials", "own_image")),
            in_place_of_aws=lambda: nullcontext({}),
            client=client,
            network=lambda: default_network(client("ec2")),
            describe=dict,
        )
        context = Context(Run.new(), PUBLIC_KEY, target, {}, settings, print)
        example = TerraformExample.of(write(tmp_path / "mine", main=main))
        with pytest.raises(ExampleError, match=rf"(?s)aws_sqs_queue.{taken}: one with the name.*{text}"):
            apply_terraform(example, context, deadline=Deadline.after(600), progress=print)
    assert (tmp_path / "applied").read_text().split() == applied
