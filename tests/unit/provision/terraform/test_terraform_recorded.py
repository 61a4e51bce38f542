"""The list of the resources that the embedded cloud only recorded."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.errors import DeployError
from nomad_testkit.provision.terraform.stand_in import refuse_unused_image, report_recorded
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.settings import Settings

ACTING = ("aws_instance", "aws_security_group_rule", "aws_iam_role_policy", "aws_secretsmanager_secret", "random_id")
RECORDED = (
    Resource("", "aws_db_instance", "vault", None, {}),
    *(Resource('module.data["a]"]', "aws_efs_mount_target", "zone", key, {}) for key in ("a", "b")),
)


@pytest.mark.parametrize(
    ("target", "resources", "lines"),
    [
        (
            "embedded",
            RECORDED,
            ["only recorded, not tested: aws_db_instance.vault, module.data.aws_efs_mount_target.zone (2)"],
        ),
        ("embedded", (), []),
        ("aws", RECORDED, []),
    ],
)
def test_a_run_reports_what_had_no_effect(target: str, resources: tuple[Resource, ...], lines: list[str]) -> None:
    state = State((*(Resource("", kind, "one", None, {}) for kind in ACTING), *resources))
    reported: list[str] = []
    fake: Any = SimpleNamespace(is_real_account=target == "aws")
    report_recorded(state, fake, reported.append)
    assert reported == lines


@pytest.mark.parametrize(
    ("own_image", "ami", "is_refused"),
    [
        ("ami-0", None, False),
        ("ami-0", "ami-1", False),
        ("ami-0", "ami-2", False),
        ("ami-0", "ami-3", True),
        (None, "ami-1", False),
        (None, "ami-2", True),  # nothing stands in on AWS
    ],
)
def test_a_run_fails_if_nothing_uses_the_image_under_test(
    own_image: str | None, ami: str | None, is_refused: bool
) -> None:
    state = State((Resource("", "aws_launch_template", "one", None, {"image_id": "ami-1"}),))
    ec2 = SimpleNamespace(describe_images=lambda **_: {"Images": [{"ImageId": "ami-2"}]})  # it stood in for an id
    target, run = SimpleNamespace(own_image=own_image, client=lambda _: ec2), SimpleNamespace(run_id="nt-1")
    context: Any = SimpleNamespace(target=target, run=run, settings=Settings(ami=ami))
    with pytest.raises(DeployError, match=f"no host of the cluster has {ami},") if is_refused else nullcontext():
        refuse_unused_image(state, context)


@pytest.mark.parametrize("example", ["old", "new"])
def test_only_the_start_of_a_rollout_may_leave_a_role_unused(example: str) -> None:
    state = State((Resource("", "aws_launch_template", "one", None, {"image_id": "ami-1"}),))
    settings = Settings(example=example, from_example=Path("old"), amis={"server": "ami-1", "gpu": "ami-2"})
    context: Any = SimpleNamespace(target=None, settings=settings)
    with pytest.raises(DeployError, match="has ami-2,") if example == "new" else nullcontext():
        refuse_unused_image(state, context)
