"""The guard of an AWS account, on OpenTofu's recorded plan of tests/hosts/terraform/ownership."""

import json
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.fakes.moto_account import PUBLIC_KEY, REGION, moto_account

from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.plan import guard_plan
from nomad_testkit.provision.terraform.planned import Planned
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings

FOLDER = Path(__file__).parents[3] / "hosts/terraform/ownership"
PLAN = json.loads((FOLDER / "plan.json").read_text())
BLOCKS = sorted({one.block for one in Planned.every(PLAN)})


@pytest.fixture(scope="module")
def reasons(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Why each block is refused in an account that has a queue named production."""
    run = Run("nt-20270101-abcdef", tmp_path_factory.mktemp("run"))
    workspace = Workspace(run.folder, FOLDER, FOLDER, Path("tofu"), {})
    with pytest.MonkeyPatch.context() as patch, moto_account(patch) as client:
        client("sqs").create_queue(QueueName="production")
        target: Any = SimpleNamespace(client=client, region=REGION, inbound_cidrs=())
        context = Context(run, PUBLIC_KEY, target, {}, Settings(), print)
        with pytest.raises(ExampleError, match="is not safe in account") as caught:
            guard_plan(PLAN, workspace, TerraformExample.of(FOLDER), context, State(()))
    return dict(re.findall(r"(?m)^  - (.+?): (.*)", str(caught.value)))


@pytest.mark.parametrize("block", BLOCKS)
def test_only_what_may_harm_the_account_is_refused(reasons: dict[str, str], block: str) -> None:
    assert (block in reasons) == (".refused" in block), reasons.get(block)


@pytest.mark.parametrize(
    ("block", "reason"),
    [
        ("aws_default_security_group.refused", "it takes over that of the default VPC"),
        ("aws_default_vpc.refused", "it takes over a default of the account"),
        ("aws_ebs_encryption_by_default.refused", "not known to leave existing resources alone"),
        ("aws_internet_gateway.refused_direct", "'vpc-0123456789abcdef0', which this run does not create"),
        ("aws_sqs_queue.refused_fixed", "one with the name 'production' exists already"),
    ],
)
def test_a_refusal_has_its_reason(reasons: dict[str, str], block: str, reason: str) -> None:
    assert reason in reasons[block]
