"""The list of the resources that the embedded cloud only recorded."""

from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.provision.terraform.stand_in import report_recorded, report_unused_image
from nomad_testkit.provision.terraform.state import Resource, State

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
    ("own_image", "ami", "is_reported"),
    [
        ("ami-0", None, False),
        ("ami-0", "ami-1", False),
        ("ami-0", "ami-2", False),
        ("ami-0", "ami-3", True),
        (None, "ami-1", False),
        (None, "ami-2", True),  # nothing stands in on AWS
    ],
)
def test_a_run_reports_an_image_under_test_that_nothing_uses(
    own_image: str | None, ami: str | None, is_reported: bool
) -> None:
    state = State((Resource("", "aws_launch_template", "one", None, {"image_id": "ami-1"}),))
    ec2 = SimpleNamespace(describe_images=lambda **_: {"Images": [{"ImageId": "ami-2"}]})  # it stood in for an id
    target, reported = SimpleNamespace(own_image=own_image, client=lambda _: ec2), list[str]()
    run, settings = SimpleNamespace(run_id="nt-1"), SimpleNamespace(ami=ami, amis={})
    context: Any = SimpleNamespace(target=target, run=run, settings=settings, progress=reported.append)
    report_unused_image(state, context)
    assert len(reported) == is_reported
