"""Which inbound rules of a plan are narrowed, and which are refused; tests/hosts/terraform applies such plans."""

from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.configurations import write
from support.fakes.moto_account import PUBLIC_KEY, REGION, moto_account

from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.plan import guard_plan
from nomad_testkit.provision.terraform.inbound.narrowing import narrowed_plan
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings

MACHINE, VPC, WORLD = "203.0.113.7/32", "172.31.0.0/16", "0.0.0.0/0"
GROUP = 'resource "aws_security_group" "a" {\n  ingress {\n    cidr_blocks = [%s]\n  }\n}\n'


def change(type_: str, after: dict[str, Any], **more: Any) -> dict[str, Any]:
    facts = {"actions": ["create"], "before": None, "after": after, **more}
    return {"address": f"{type_}.a", "type": type_, "mode": "managed", "change": facts}


def group(*blocks: str | None, type_: str = "aws_security_group", **more: Any) -> dict[str, Any]:
    rule = {"protocol": "tcp", "from_port": 22, "to_port": 22, "cidr_blocks": list(blocks)}
    unknown = {"ingress": [{"cidr_blocks": [block is None for block in blocks]}]}
    return change(type_, {"ingress": [rule]}, after_unknown=unknown, **more)


@pytest.fixture
def judged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Any]]:
    """Return a function that narrows a plan, and then guards it as if the narrowing had no effect."""
    run = Run("nt-20270101-abcdef", tmp_path)
    folder = tmp_path / "terraform"
    workspace = Workspace(folder, folder, folder, Path("tofu"), {})
    with moto_account(monkeypatch) as client:
        target: Any = SimpleNamespace(client=client, region=REGION, inbound_cidrs=(MACHINE,), is_real_account=True)

        def judge(main: str, *changes: Any, allow_anywhere: bool = False) -> tuple[list[tuple[str, ...]], str]:
            write(folder, main=main)
            settings = Settings(allow_outside=("import",), aws_allow_anywhere=allow_anywhere)
            context = Context(run, PUBLIC_KEY, target, {}, settings, print)
            plan, replacements = narrowed_plan(workspace, context, lambda: {"resource_changes": changes})
            instead = [replacement.instead for replacement in replacements]
            try:
                guard_plan(plan, workspace, TerraformExample.of(folder), context, State(()), replacements=replacements)
            except ExampleError as error:
                return instead, str(error)
            return instead, ""

        yield judge


@pytest.mark.parametrize(
    ("block", "instead"),
    [(WORLD, (VPC, MACHINE)), ("128.0.0.0/2", (VPC,)), ("203.0.113.0/24", (MACHINE,))],
)
def test_a_wide_block_is_narrowed_and_the_guard_believes_only_the_plan(judged: Any, block: str, instead: Any) -> None:
    narrowed, refusal = judged(GROUP % "var.a", group(block))
    assert narrowed == [instead]
    assert f"it admits {block}" in refusal
    assert judged(GROUP % "var.a", group(block), allow_anywhere=True)[1] == ""


def test_private_blocks_and_the_runs_own_addresses_stay(judged: Any) -> None:
    address = change("aws_eip", {"public_ip": "52.1.2.3"})
    assert judged(GROUP % "var.a", group(MACHINE, "10.0.0.0/8", "fd12::/64", "52.1.2.3/32"), address) == ([], "")


@pytest.mark.parametrize(
    ("main", "planned"),
    [
        (GROUP % "var.a", group(WORLD, before={"id": "sg-1"}, importing={"id": "sg-1"})),
        (GROUP.replace("aws_", "aws_default_") % "var.a", group(WORLD, type_="aws_default_security_group")),
        (GROUP % "var.a" + "locals {{\n", group(WORLD)),
    ],
    ids=["imported", "of the default VPC", "not parsed"],
)
def test_a_group_of_others_or_an_unread_one_is_refused_and_not_changed(judged: Any, main: str, planned: Any) -> None:
    narrowed, refusal = judged(main, planned)
    assert (narrowed, f"it admits {WORLD}" in refusal) == ([], True)


@pytest.mark.parametrize("written", ["data.aws_ssm_parameter.a.value", f'timestamp() == "" ? "{VPC}" : "{WORLD}"'])
def test_a_block_that_only_the_apply_knows_is_refused(judged: Any, written: str) -> None:
    assert "its cidr_blocks is known only after the apply" in judged(GROUP % written, group(None))[1]
