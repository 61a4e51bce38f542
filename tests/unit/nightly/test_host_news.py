"""Whether a plan or a comparison gives hosts anything new."""

import json
from contextlib import nullcontext
from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.baseline.comparison import compare_views
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.host_news import differences_reach_hosts, plan_reaches_hosts
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, Group, Record
from nomad_testkit.scenarios import glance
from nomad_testkit.scenarios.rollout.upgrade import Upgrade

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


RESOURCES: dict[str, Any] = {
    "aws_launch_template.a": {"vpc_security_group_ids": ["<aws_security_group.hosts>"]},
    "aws_security_group.hosts": {"ingress": ["a", "b"]},
    "aws_db_instance.a": {"vpc_security_group_ids": ["<aws_security_group.db>"]},
    "aws_security_group.db": {"ingress": ["a", "b"]},
    "aws_security_group_rule.db": {"security_group_id": "<aws_security_group.db>"},
    "aws_iam_instance_profile.a": {"role": "<aws_iam_role.hosts>"},
    "aws_iam_role.hosts": {"assume_role_policy": ["a"]},
    "aws_iam_role_policy.hosts": {"role": "<aws_iam_role.hosts>", "policy": ["a"]},
    "aws_iam_role_policy_attachment.a": {"role": "<aws_iam_role.hosts>", "policy_arn": "<aws_iam_policy.hosts>"},
    "aws_iam_policy.hosts": {"policy": ["a"]},
    "aws_iam_role_policy.hook": {"role": "hook", "policy": ["a"]},
    "aws_s3_bucket.old": {"bucket": "old"},
    "aws_kms_key.a": {},
    "aws_kms_grant.a": {},
    "aws_elb.a": {"listener": ["a"], "connection_draining": True},
}
HOSTS_RULE = {"aws_security_group_rule.new": {"security_group_id": "<aws_security_group.hosts>"}}
ALLOW, DENY = (json.dumps({"Effect": one, "Action": "s3:GetObject", "Resource": "a"}) for one in ("Allow", "Deny"))
GRANTS: Any = {"ingress": {"0.0.0.0/0": ["tcp 80-90"]}, "role": {"statements": [ALLOW]}, "balancers": {"a": True}}


def deployment(changes=None, unseen=None, **cloud):
    """`changes` are further attributes of each resource, or None for one that is gone."""
    resources = {
        f"resource {address}": {**RESOURCES.get(address, {}), **facts}
        for address, facts in (RESOURCES | (changes or {})).items()
        if facts is not None
    }
    clients = Group(GRANTS | cloud, unseen=unseen or {})
    return Record({}, views={CONFIGURATION: {CONFIGURATION: Group(resources)}, CLOUD: {"clients": clients}})


def affects_hosts(old, new):
    return differences_reach_hosts(old, new, compare_views(old, new).differences)


@pytest.mark.parametrize(
    ("cloud", "is_lost"),
    [
        ({"ingress": {"0.0.0.0/0": ["tcp 80"]}}, True),
        ({"ingress": {"0.0.0.0/0": ["tcp 22", "tcp 80-90"]}}, False),
        ({"role": {}}, True),
        ({"role": {"statements": [ALLOW, DENY]}}, True),
        ({"balancers": {}}, True),
        ({"unseen": {"role": "denied"}}, True),
    ],
)
def test_a_grant_that_the_cloud_has_lost_calls_for_all_suites(cloud, is_lost, monkeypatch):
    old, new = deployment(), deployment(**cloud)
    assert affects_hosts(old, new) == is_lost

    next_apply, start_over = Mock(), Mock()
    next_apply.context.settings.apply_first = ()
    monkeypatch.setattr(Upgrade, "_next_apply", lambda _: nullcontext(next_apply))
    monkeypatch.setattr(Upgrade, "_whole_plan", lambda *_: {"resource_changes": []})
    monkeypatch.setattr(Upgrade, "_views", lambda _: new if next_apply.apply.called else old)
    is_left = Upgrade(Mock(), Mock(directory=None)).apply_around_hosts(lambda _: True, start_over)
    assert (is_left, start_over.called) == (not is_lost, is_lost)


@pytest.mark.parametrize(
    ("changes", "may_be_lost"),
    [
        ({"aws_security_group.hosts": {"ingress": ["a and b"]}}, False),
        ({"aws_security_group.db": {"ingress": ["a", "b", "c"]}}, False),
        ({"aws_security_group.db": {"ingress": ["a"]}}, True),
        (HOSTS_RULE, False),
        ({**HOSTS_RULE, "aws_security_group_rule.db": None}, True),
        ({"aws_iam_role_policy.hosts": {"policy": ["b"]}, "aws_iam_policy.hosts": {"policy": ["b"]}}, False),
        ({"aws_iam_role_policy.hook": {"policy": ["b"]}}, True),
        ({"aws_iam_role_policy.new": {"role": "hook"}}, True),
        ({"aws_iam_role_policy.new": {"role": "new"}, "aws_iam_role.new": {"name": "new"}}, False),
        ({"aws_iam_role.hosts": {"assume_role_policy": ["b"]}}, True),
        ({"aws_iam_role.hosts": {"description": "a", "tags": ["a=b"]}}, False),
        ({"aws_s3_bucket_policy.new": {"bucket": "<aws_s3_bucket.new>"}, "aws_s3_bucket.new": {}}, False),
        ({"aws_s3_bucket_policy.new": {"bucket": "old"}, "aws_s3_bucket.new": {}}, True),
        ({"aws_s3_bucket_versioning.new": {"bucket": "old"}}, False),
        ({"aws_s3_bucket.old": None, "aws_s3_bucket.moved": {"bucket": "old"}}, False),
        ({"aws_kms_key.a": {"policy": ["a"]}}, True),
        ({"aws_kms_grant.a": None}, True),
        ({"aws_elb.a": {"listener": ["a", "b"]}}, False),
        ({"aws_elb.a": {"connection_draining": False}}, True),
        ({"aws_lb_listener_rule.new": {}}, True),
    ],
    ids=str,
)
def test_a_grant_that_the_cloud_does_not_show_may_be_lost(changes, may_be_lost):
    assert affects_hosts(deployment(), deployment(changes)) == may_be_lost


def test_a_rule_for_another_foreign_security_group_may_lose_a_grant():
    def open_to(peer):
        return deployment({"aws_security_group.hosts": {"ingress": [f"{{groups=<aws_security_group.{peer}>}}"]}})

    assert affects_hosts(open_to("balancer"), open_to("db"))


def test_a_role_that_was_never_readable_is_no_evidence():
    unseen = {"role": "denied"}
    assert affects_hosts(deployment({}, unseen), deployment({"aws_iam_policy.hosts": {"policy": ["b"]}}, unseen))


@pytest.mark.parametrize(("cloud", "are_kept"), [({}, True), ({"role": {}}, False)])
def test_a_rejected_look_keeps_views_without_a_loss(cloud, are_kept, monkeypatch):
    new = deployment({"aws_launch_template.a": {"user_data": ["a"]}}, **cloud)
    monkeypatch.setattr(glance, "views_of", lambda *_: new.views)
    judge = glance.Glance(Mock(), deployment())
    assert not judge(Mock(record=lambda: Record({}), may_have_a_new_error=lambda _: False))
    assert judge.views == (new.views if are_kept else None)
