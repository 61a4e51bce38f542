"""The list of the resources that the embedded cloud only recorded."""

from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.provision.terraform.stand_in import report_recorded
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
    fake: Any = SimpleNamespace(name=target)
    report_recorded(state, fake, reported.append)
    assert reported == lines
