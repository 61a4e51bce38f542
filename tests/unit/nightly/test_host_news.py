# mypy: allow-untyped-defs, allow-untyped-calls
"""Whether a plan or a comparison gives hosts anything new."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.host_news import differences_reach_hosts, plan_reaches_hosts
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, Group, Record
from nomad_testkit.scenarios import glance

RECORD = Record({}, views={CONFIGURATION: {}, CLOUD: {"clients": Group({"role": {}})}})


@pytest.mark.parametrize(
    ("type_", "attribute", "reaches"),
    [
        ("aws_iam_role_policy", "policy", False),
        ("aws_s3_bucket_versioning", "status", False),
        ("aws_subnet", "tags", False),
        ("aws_instance", "tags", True),
        ("aws_launch_template", "user_data", True),
        ("aws_s3_bucket_object", "content", True),
        ("aws_ssm_parameter", "value", True),
        ("unheard_of", "name", True),
    ],
)
def test_a_resource_reaches_hosts_unless_it_is_known_not_to(type_, attribute, reaches):
    change = {"actions": ["update"], "before": {attribute: "a"}, "after": {attribute: "b"}}
    unchanged = {"type": "aws_instance", "change": {"actions": ["no-op"]}}
    assert plan_reaches_hosts({"resource_changes": [unchanged, {"type": type_, "change": change}]}) == reaches
    difference = Difference(CONFIGURATION, f'resource module.a.{type_}.b["c.d"]', attribute, "a", "b", is_loss=False)
    assert differences_reach_hosts(RECORD, RECORD, [difference]) == reaches


@pytest.mark.parametrize(("section", "reaches"), [("role", False), ("warnings nomad", False), ("units", True)])
def test_what_the_hosts_have_counts_too(section, reaches):
    assert differences_reach_hosts(RECORD, RECORD, [Difference("clients", section, "a", None, True, False)]) == reaches


def test_a_record_without_its_resources_is_no_evidence():
    assert differences_reach_hosts(Record({}), RECORD, [])


@pytest.mark.parametrize(
    ("sections", "has_new_error", "is_enough"),
    [
        ({}, False, True),
        ({}, True, False),
        ({"units": {}}, False, False),
        ({"units": {"a.service": True, "b.service": True}}, False, False),
        ({"errors nomad": {"denied": True}}, False, False),
    ],
)
def test_one_look_is_enough_only_for_the_same_hosts(sections, has_new_error, is_enough, monkeypatch):
    def cluster(more):
        return replace(RECORD, groups={"clients": Group({"units": {"a.service": True}, **more})})

    monkeypatch.setattr(glance, "views_of", lambda *_: RECORD.views)
    judge = glance.Glance(Mock(), cluster({"metrics nomad": {"late": True}, "warnings nomad": {"later": True}}))
    assert judge(Mock(record=lambda: cluster(sections), may_have_a_new_error=lambda _: has_new_error)) == is_enough
    assert not judge.found.differences
