"""What the cloud grants is compared by its effect."""

from dataclasses import replace
from functools import cache
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest
from botocore.exceptions import ClientError
from support.fakes.moto_account import launch, moto_account

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.record import CANNOT_RUN, CLOUD, SUITES, TIMERS, Group, Record
from nomad_testkit.baseline.views.cloud import BY_GROUPS, cloud_view
from nomad_testkit.baseline.views.equipment import PUBLIC, compare_equipment
from nomad_testkit.baseline.views.network import Firewalls, compare_ports
from nomad_testkit.baseline.views.permissions import compare_roles, role_facts, statement_lines
from nomad_testkit.baseline.wording import without_run_id
from nomad_testkit.cluster.missing_rules import Party
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG

WORLD, OFFICE = "0.0.0.0/0", "10.200.0.0/16"


def rule(first: int, last: int, peer: str, protocol: str = "tcp") -> Any:
    peers = {"UserIdGroupPairs": [{"GroupId": peer}]} if "sg-" in peer else {"IpRanges": [{"CidrIp": peer}]}
    return {"IpProtocol": protocol, "FromPort": first, "ToPort": last, **peers}


def ingress(rules: Any, entries: Any = ()) -> Any:
    host = Party("web", "172.31.0.5", ("sg-1",), "subnet-1")
    walls = Firewalls({"sg-1": {"IpPermissions": rules}}, {"subnet-1": {"Entries": entries}}, {}, {"web": host}, ())
    return walls.facts(host, is_inbound=True)


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ([rule(0, 99, OFFICE)], [rule(1, 60, OFFICE, "6"), rule(40, 99, OFFICE)], []),
        ([rule(1, 1, OFFICE)], [rule(1, 1, "10.200.0.0/17"), rule(1, 1, "10.200.128.0/17")], []),
        ([rule(1, 1, WORLD), rule(1, 1, OFFICE), rule(1, 1, "sg-2")], [rule(1, 1, WORLD)], []),
        ([rule(1, 1, "sg-2")], [rule(1, 1, "sg-3")], []),
        ([rule(1, 1, "sg-2")], [], [("other security groups", "tcp 1", None, True)]),
        ([rule(1, 99, "sg-1")], [rule(50, 99, "sg-1")], [("the cluster's hosts", "tcp 1-49 (web)", None, True)]),
        ([rule(1, 1, OFFICE)], [rule(1, 1, "10.200.0.0/17")], [(OFFICE, "tcp 1", None, True)]),
        ([rule(22, 22, OFFICE)], [rule(22, 22, WORLD)], [(WORLD, None, "tcp 22", True)]),
        ([], [rule(22, 22, "0.0.0.0/1")], [("0.0.0.0/1", None, "tcp 22", True)]),
        ([], [rule(0, 0, "::/0", "-1")], [("::/0", None, "all traffic", True)]),
        ([], [rule(22, 22, "10.0.0.0/8")], [("10.0.0.0/8", None, "tcp 22", False)]),
    ],
)
def test_ports(old: Any, new: Any, found: Any) -> None:
    deltas = compare_ports(ingress(old), ingress(new), is_inbound=True)
    assert [(one.key.removeprefix("access from "), *one[1:4]) for one in deltas] == found


@pytest.mark.parametrize(("number", "lost"), [(50, ["tcp 22"]), (200, [])])
def test_the_first_entry_of_a_network_acl_decides(number: int, lost: Any) -> None:
    allow = {"RuleNumber": 100, "Egress": False, "Protocol": "-1", "CidrBlock": WORLD, "RuleAction": "allow"}
    deny, rules = {**allow, "RuleNumber": number, "RuleAction": "deny"}, [rule(22, 22, OFFICE)]
    deltas = compare_ports(ingress(rules, [allow]), ingress(rules, [allow, deny]), is_inbound=True)
    assert [one.old for one in deltas] == lost


def grant(action: Any, resource: str = "arn:aws:s3:::a/*", **more: Any) -> Any:
    return {"Effect": "Allow", "Action": action, "Resource": resource, **more}


GET, PUT = "s3:GetObject", "s3:PutObject"
OURS = {"StringEquals": {"aws:SourceVpc": "ours"}}


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ([grant([GET, PUT])], [grant(PUT, Sid="A"), grant(GET.lower())], {}),
        ([grant("s3:*"), grant(GET)], [grant("s3:*")], {}),
        ([grant([GET, PUT])], [grant(GET)], {PUT: True}),
        ([grant("s3:*")], [grant("s3:*"), grant(PUT, "arn:aws:s3:::a/b", Effect="Deny")], {PUT: True}),
        ([grant(GET)], [grant(GET, Condition=OURS)], {GET: True}),
        ([grant(GET, Condition=OURS)], [], {GET: True}),
        ([grant(GET, "arn:aws:s3:::${aws:userid}")], [], {GET: True}),
        ([grant(GET)], [grant("s3:*")], {"s3:*": True}),
        ([grant("sqs:SendMessage")], [grant("sqs:SendMessage", "*")], {"sqs:SendMessage": True}),
        ([], [{"Effect": "Allow", "NotAction": "iam:*", "Resource": "*"}], {"*": True}),
        ([], [grant("iam:PassRole", "*")], {"iam:PassRole": True}),
        ([], [grant(GET), grant("ec2:DescribeTags", "*")], {GET: False, "ec2:DescribeTags": False}),
    ],
)
def test_roles(old: Any, new: Any, found: Any) -> None:
    before, now = ({"statements": statement_lines([{"Statement": one}], str)} for one in (old, new))
    assert {one.key: one.is_loss for one in compare_roles(before, now)} == found


def only_if(operator: str, *values: str, **more: Any) -> Any:
    return grant(GET, Condition={operator: {"aws:Key": list(values)}}, **more)


def role(*statements: Any, **more: Any) -> Any:
    parts = {"statements": statements, **more}
    return {key: statement_lines([{"Statement": list(some)}], without_run_id) for key, some in parts.items()}


def deny(resource: str, action: str = GET, **more: Any) -> Any:
    return grant(action, resource, Effect="Deny", **more)


KEY = "arn:aws:kms:us-east-1:123456789012:key/{}-1111-1111-1111-111111111111"
NEW_YEAR = "20{}-01-01T00:00:00Z"
WIDE_AND_NARROW = {
    "a block of addresses": ([only_if("IpAddress", "10.0.0.0/8")], [only_if("IpAddress", "10.0.0.0/24")]),
    "an IPv6 block": ([only_if("IpAddress", "::/0")], [only_if("IpAddress", "::/1")]),
    "an excluded block": ([only_if("NotIpAddress", "10.0.0.0/24")], [only_if("NotIpAddress", "10.0.0.0/8")]),
    "IfExists": ([grant(GET)], [only_if("StringEqualsIfExists", "eu-west-1")]),
    "ForAllValues": ([grant(GET)], [only_if("ForAllValues:StringEquals", "a")]),
    "an end date": ([only_if("DateLessThan", NEW_YEAR.format(31))], [only_if("DateLessThan", NEW_YEAR.format(30))]),
    "a grant until a date": ([only_if("DateLessThan", NEW_YEAR.format(30))], []),
    "a grant below a number": ([only_if("NumericLessThan", "10")], []),
    "a minimum": ([only_if("NumericGreaterThan", "1.1")], [only_if("NumericGreaterThan", "1.2")]),
    "the case": ([only_if("StringEqualsIgnoreCase", "web")], [only_if("StringEquals", "web")]),
    "a wildcard in a value": ([only_if("StringLike", "web-*")], [only_if("StringEquals", "web-*")]),
    "one character": ([grant(GET)], [grant(GET, "arn:aws:s3:::a/?")]),
    "a denial that overlaps": ([grant(GET)], [grant(GET), deny("*/secret")]),
    "a denied pattern of actions": ([grant("s3:Get*")], [grant("s3:Get*"), deny("*", "s3:*Object")]),
    "a denial beyond a number": ([grant(GET)], [grant(GET), only_if("NumericGreaterThan", "5", Effect="Deny")]),
    "an unknown operator": ([only_if("StringSoundsLike", "a")], []),
    "a masked address": ([grant(GET)], [only_if("NotIpAddress", "<address>")]),
}


@pytest.mark.parametrize(("wide", "narrow"), WIDE_AND_NARROW.values(), ids=WIDE_AND_NARROW)
def test_a_narrower_role_is_a_loss_and_a_wider_one_is_listed(wide: Any, narrow: Any) -> None:
    assert any(one.is_loss for one in compare_roles(role(*wide), role(*narrow)))
    assert {one.is_loss for one in compare_roles(role(*narrow), role(*wide))} == {False}
    assert any(one.is_loss for one in compare_roles(role(grant("*", "*"), boundary=wide), role(*narrow)))
    assert any(one.is_loss for one in compare_roles(role(*wide), role(grant("*", "*"), boundary=narrow)))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (grant("kms:Decrypt", KEY.format("1" * 8)), grant("kms:Decrypt", KEY.format("2" * 8))),
        (only_if("IpAddress", "192.0.2.1"), only_if("IpAddress", "192.0.2.2")),
        (only_if("StringLike", "a*"), only_if("StringNotLike", "*b")),
        (only_if("StringSoundsLike", "a"), only_if("StringSoundsLike", "b")),
        tuple(grant(GET, Condition={"StringEquals": {"sts:ExternalId": word}}) for word in ("swordfish", "marlin")),
    ],
)
def test_a_swapped_value_is_a_loss(old: Any, new: Any) -> None:
    (delta,) = compare_roles(role(old), role(new))
    assert (delta.is_loss, "swordfish" in str(delta)) == (True, False)


def test_a_narrower_condition_is_shown_beside_the_old_one() -> None:
    (delta,) = compare_roles(*(role(*one) for one in WIDE_AND_NARROW["a block of addresses"]))
    assert delta[:3] == (GET, *(f"allowed on arn:aws:s3:::a/* if aws:Key IpAddress 10.0.0.0/{n}" for n in (8, 24)))


@pytest.mark.parametrize(
    ("old", "new", "is_listed"),
    [
        (role(only_if("NumericLessThan", "1", "2")), role(*(only_if("NumericLessThan", n) for n in "12")), False),
        (role(grant(GET)), role(grant(GET), deny("arn:aws:s3:::b/*"), deny("*", PUT)), False),
        (role(grant(GET)), role(grant(GET), boundary=[grant("s3:*", "*")]), False),
        (role(grant([GET, PUT]), boundary=[grant(GET)]), role(grant(GET)), False),
        (role(grant([GET, PUT]), deny("*", PUT)), role(grant(GET)), False),
        (role(only_if("StringEquals", "a")), role(only_if("StringLike", "a")), True),
    ],
)
def test_the_same_permissions_in_other_statements_are_no_loss(old: Any, new: Any, is_listed: bool) -> None:
    assert [one.is_loss for one in compare_roles(old, new)] == ([False] if is_listed else [])


def test_a_change_by_aws_is_listed_and_detaching_its_policy_is_a_loss() -> None:
    def attached(arn: str, *actions: str) -> Any:
        iam, trust = MagicMock(), {"Effect": "Allow", "Action": "*", "Principal": {"Service": "ec2.amazonaws.com"}}
        iam.get_role.return_value = {"Role": {"AssumeRolePolicyDocument": {"Statement": trust}}}
        iam.get_paginator().paginate().search.side_effect = [[], [{"PolicyArn": arn}]]
        iam.get_policy_version.return_value = {"PolicyVersion": {"Document": {"Statement": grant(list(actions))}}}
        return role_facts(iam, "instance-profile/web", str)

    of_aws, own = "arn:aws:iam::aws:policy/service-role/Agent", "arn:aws:iam::123456789012:policy/Agent"
    (delta,) = compare_roles(attached(of_aws, GET, PUT), attached(of_aws, GET, "ssm:*"))
    assert (delta.key, delta.is_loss, delta.detail) == ("AWS's policy Agent", False, f"AWS has changed {PUT}, ssm:*")
    assert not list(compare_roles(attached(of_aws, GET), attached(own, GET)))
    for old, new in ((of_aws, own), (own, own), (of_aws, f"{of_aws}V2")):
        assert [one.key for one in compare_roles(attached(old, GET, PUT), attached(new, GET)) if one.is_loss] == [PUT]


@pytest.mark.parametrize(
    ("key", "old", "new", "is_loss"),
    [
        ("a", 2, 1, True),
        ("a", 1, 2, False),
        ("a", True, None, True),
        ("a", "gp2", "gp3", False),
        (PUBLIC, False, True, True),
    ],
)
def test_less_equipment_is_a_loss(key: str, old: Any, new: Any, is_loss: bool) -> None:
    assert [one.is_loss for one in compare_equipment({key: old}, {key: new})] == [is_loss]


def cloud(**groups: Any) -> Record:
    return Record({}, views={CLOUD: {name: Group({"ingress": facts}) for name, facts in groups.items()}})


def test_a_renamed_group_keeps_its_peers_and_a_new_one_may_expose() -> None:
    old = cloud(web={"the group web": ["tcp 80"]})
    assert compare(old, cloud(app={"the group app": ["tcp 80"]})).differences == []
    assert len(compare(old, cloud(app={"the group app": []})).losses) == 1
    (loss,) = compare(old, cloud(web={"the group web": ["tcp 80"]}, bastion={WORLD: ["tcp 22"]})).losses
    assert (loss.group, loss.new) == ("bastion", "tcp 22")


def test_the_subnets_that_a_bundled_example_admitted_in_release_0_10_are_no_loss() -> None:
    hosts = {"the group web": ["tcp 4646"]}
    old = cloud(web={**hosts, "172.31.0.0/19": ["tcp 4646"]})

    def today(facts: Any) -> Record:
        return Record({}, views={CLOUD: {"web": Group({"ingress": facts}, written={BY_GROUPS: {}})}})

    assert compare(old, today(hosts)).differences == []
    assert len(compare(old, today({"the group web": []})).losses) == 1
    assert len(compare(today(old.views[CLOUD]["web"].sections["ingress"]), today(hosts)).losses) == 1
    assert len(compare(replace(old, example="Terraform"), replace(today(hosts), example="Terraform")).losses) == 1


def test_what_release_0_6_did_not_record_is_no_loss() -> None:
    timers = Group({TIMERS: {"a.service": CANNOT_RUN}})
    found = compare(Record({SUITES: Group({})}), replace(cloud(web={WORLD: ["tcp"]}), groups={SUITES: timers}))
    assert (found.differences, len(found.not_compared)) == ([], 1)


def test_an_account_is_read_through_the_api_and_a_denial_is_a_loss(monkeypatch: pytest.MonkeyPatch) -> None:
    with moto_account(monkeypatch) as make:
        client = cache(make)
        (instance,) = launch(client, {RUN_TAG: "nt-1", GROUP_TAG: "web"})
        target: Any = SimpleNamespace(client=client, inbound_cidrs=())

        def record() -> Record:
            return Record({}, views={CLOUD: cloud_view(target, "nt-1", {}, str)})

        api, subnets = client("elbv2"), client("ec2").describe_subnets()["Subnets"][:2]
        made = api.create_load_balancer(Name="a", Subnets=[one["SubnetId"] for one in subnets], Scheme="internal")
        (group,) = api.create_target_group(Name="a", Protocol="HTTP", Port=81, VpcId=subnets[0]["VpcId"])[
            "TargetGroups"
        ]
        targets = {"TargetGroupArn": group["TargetGroupArn"]}
        api.create_listener(
            LoadBalancerArn=made["LoadBalancers"][0]["LoadBalancerArn"],
            Protocol="HTTP",
            Port=80,
            DefaultActions=[{"Type": "forward", **targets}],
        )
        api.register_targets(**targets, Targets=[{"Id": instance}])
        old = record()
        assert compare(old, record()).differences == []
        api.delete_load_balancer(LoadBalancerArn=made["LoadBalancers"][0]["LoadBalancerArn"])
        api.delete_target_group(**targets)
        denial = ClientError({"Error": {"Code": "UnauthorizedOperation"}}, "DescribeVolumes")
        monkeypatch.setattr(client("ec2"), "describe_volumes", Mock(side_effect=denial))
        assert {one.key for one in compare(old, record()).losses} >= {"listener HTTP 80 -> HTTP 81", "volumes"}


def test_the_narrowest_block_applies() -> None:
    web = rule(80, 80, WORLD)
    (delta,) = compare_ports(ingress([web, rule(22, 22, OFFICE)]), ingress([web]), is_inbound=True)
    assert delta.old == "tcp 22"


@pytest.mark.parametrize(
    ("old", "new", "says"),
    [
        ([grant("s3:Get*")], [grant(GET)], "but only s3:GetObject"),
        (
            [grant(GET, Condition=OURS)],
            [grant(GET, Condition={"StringLike": {"aws:SourceVpc": "ours"}})],
            "which allow no less",
        ),
        ([grant("s3:*")], [grant("s3:*"), grant(PUT, Effect="Deny")], "now denies s3:PutObject"),
        (
            [grant("iam:PassRole", "arn:aws:iam::1:role/a", Condition=OURS)],
            [grant("iam:PassRole", "arn:aws:iam::2:*")],
            "(a wildcard grant)",
        ),
    ],
)
def test_a_changed_permission_is_told(old: Any, new: Any, says: str) -> None:
    before, now = ({"statements": statement_lines([{"Statement": one}], str)} for one in (old, new))
    (delta,) = compare_roles(before, now)
    assert says in delta.sentence


def test_an_opened_port_is_told() -> None:
    (delta,) = compare_ports(ingress([]), ingress([rule(22, 22, WORLD)]), is_inbound=True)
    assert delta.sentence == "inbound tcp 22 is now allowed from 0.0.0.0/0"
