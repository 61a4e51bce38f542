"""What the views record of jobs, balancers and roles."""

from typing import Any

import pytest
from support.detectors.case import stub

from nomad_testkit.baseline.views.balancers import _routes, fronts_of
from nomad_testkit.baseline.views.cloud import _prefix_list
from nomad_testkit.baseline.views.conditions import Condition, implies
from nomad_testkit.baseline.views.equipment import compare_equipment
from nomad_testkit.baseline.views.job_facts import BLOCK, STEP, JobFacts
from nomad_testkit.baseline.views.job_needs import asks_for
from nomad_testkit.baseline.views.permissions import role_facts
from nomad_testkit.baseline.views.resources import with_masks_of
from nomad_testkit.baseline.views.rules import Names
from nomad_testkit.baseline.views.settings import merged_settings, merged_values
from nomad_testkit.redaction import HIDDEN

GROUP = {
    "Name": "db",
    "Volumes": {"data": {"Type": "host", "Source": "disk"}},
    "Constraints": [{"LTarget": "${meta.rack}", "Operand": "=", "RTarget": "a"}, {"LTarget": "${node.class}"}],
    "Tasks": [{"Name": "db", "Driver": "docker"}],
}
WORDS = {"gpu", "east", "west", "data", "host", "disk", "meta", "rack", "node", "class", "docker", "db", "a"}


def facts_of(spec: Any) -> Any:
    return JobFacts(WORDS, True, str).of({"ID": "db", **spec})


@pytest.mark.parametrize(
    ("asked", "not_asked"),
    [
        (("node_pool", "gpu"), ("node_pool", "default")),
        (("datacenter", "west"), ("datacenter", "north")),
        (("host_volume.disk", "/srv"), ("host_volume.data", "/srv")),
        (("driver docker is healthy", True), ("driver exec is healthy", True)),
        (("meta.rack", "a"), ("meta.zone", "a")),
        (("node_class", "db"), ("attr.cpu.arch", "arm64")),
    ],
)
def test_a_job_asks_only_for_what_its_file_names(asked: Any, not_asked: Any) -> None:
    job = facts_of({"NodePool": "gpu", "Datacenters": ["east", "west"], "TaskGroups": [GROUP]})
    assert asks_for(job, *asked)
    assert not asks_for(job, *not_asked)


def test_a_jobs_secret_or_long_value_is_not_recorded() -> None:
    assert HIDDEN in facts_of({"Meta": {"password": "east"}}).values()
    assert any("checksum" in str(value) for value in facts_of({"Meta": {"motd": "east\n" * 5000}}).values())


def pages(**results: Any) -> Any:
    """Return a client whose paginators find these."""
    return stub(get_paginator=lambda name: stub(**{"paginate.return_value.search.return_value": results.get(name, [])}))


INSTANCE = {"InstanceId": "i-1", "PrivateIpAddress": "172.31.0.5", "VpcId": "vpc-1"}
CHECK = {"HealthCheckProtocol": "TCP", "HealthCheckPort": "80", "HealthCheckIntervalSeconds": 10}
TARGETS = {"TargetGroupArn": "web", "Port": 80, "VpcId": "vpc-1", "UnhealthyThresholdCount": 2, **CHECK}


def test_the_check_of_a_classic_balancer_is_recorded() -> None:
    listener = {"Listener": {"Protocol": "HTTP", "LoadBalancerPort": 80, "InstancePort": 8080}}
    check = {"Target": "HTTP:8080/up", "Interval": 10, "UnhealthyThreshold": 2}
    balancer = {"LoadBalancerName": "web", "Scheme": "internal", "ListenerDescriptions": [listener]}
    api = pages(describe_load_balancers=[balancer | {"HealthCheck": check}])
    assert "HTTP:8080/up" in str(fronts_of(lambda _: api, INSTANCE, {"LoadBalancerNames": ["web"]}).facts)


def test_a_group_without_balancers_needs_no_permission_to_read_them() -> None:
    client = stub()
    assert not fronts_of(client, INSTANCE, {"AutoScalingGroupName": "clients"}).facts
    client.assert_not_called()


@pytest.mark.parametrize(("vpc", "is_found"), [("vpc-1", True), ("vpc-2", False)])
def test_an_instance_is_a_target_only_in_its_own_vpc(vpc: str, is_found: bool) -> None:
    api = pages(describe_target_groups=[TARGETS | {"VpcId": vpc}])
    api.describe_target_health.return_value = {"TargetHealthDescriptions": [{"Target": {"Id": "172.31.0.5"}}]}
    assert bool(fronts_of(lambda _: api, INSTANCE, None).facts) == is_found


@pytest.mark.parametrize(("owner", "expected"), [("AWS", "com.amazonaws.s3"), ("123456789012", ["10.0.0.0/8"])])
def test_a_prefix_list_of_aws_is_recorded_by_its_name(owner: str, expected: Any) -> None:
    ec2 = pages(get_managed_prefix_list_entries=["10.0.0.0/8"])
    listed = {"OwnerId": owner, "PrefixListName": "com.amazonaws.s3"}
    ec2.describe_managed_prefix_lists.return_value = {"PrefixLists": [listed]}
    assert _prefix_list(ec2, "pl-1") == expected


@pytest.mark.parametrize(
    ("roles", "service", "keys"),
    [(1, "ec2", ["statements", "boundary"]), (1, "lambda", []), (0, "ec2", [])],
)
def test_a_role_counts_only_if_ec2_may_assume_it(roles: int, service: str, keys: list[str]) -> None:
    trust = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": f"{service}.amazonaws.com"}}
    boundary = {"PermissionsBoundaryArn": "arn:aws:iam::123456789012:policy/limit"}
    iam = pages()
    iam.get_instance_profile.return_value = {"InstanceProfile": {"Roles": [{"RoleName": "clients"}] * roles}}
    role = {"AssumeRolePolicyDocument": {"Statement": [trust]}, "PermissionsBoundary": boundary}
    iam.get_role.return_value = {"Role": role}
    iam.get_policy_version.return_value = {"PolicyVersion": {"Document": {"Statement": []}}}
    assert list(role_facts(iam, "arn:aws:iam::123456789012:instance-profile/clients", str)) == keys


def test_a_condition_implies_itself_even_if_it_is_not_understood() -> None:
    masked = Condition("IpAddress", "aws:SourceIp", ("<address>",))
    assert implies([masked], [masked])
    assert not implies([masked], [Condition("IpAddress", "aws:SourceIp", ("10.0.0.0/8",))])
    present = Condition("Null", "aws:SourceVpc", ("false",))
    assert implies([Condition("StringEquals", "aws:SourceVpc", ("ours",))], [present])


def test_equipment_that_is_off_in_both_records_has_not_changed() -> None:
    assert list(compare_equipment({"monitoring": False}, {})) == []


def test_the_distributions_settings_are_not_the_teams() -> None:
    texts = {"/usr/lib/sysctl.d/50-default.conf": "vm.a = 1", "/etc/sysctl.d/90-team.conf": "vm.b = 2"}
    assert list(merged_settings(texts, {})) == [key for key, _, _ in merged_values(texts)] == ["vm.b of sysctl"]


@pytest.mark.parametrize(
    ("task", "facts"),
    [
        ({"Leader": False, "User": None}, {}),
        ({"Vault": {}}, {"vault": BLOCK}),
        ({"Resources": {"CPU": 500}}, {"resources/cpu": 500}),
        ({"KillTimeout": 60 * 10**9}, {"kill_timeout": "1m"}),
        (
            {"Services": [{"Name": "db", "Tags": ["west", "east"]}]},
            {"service db": BLOCK, "service db/tags": ["east", "west"]},
        ),
        (
            {"Config": {"mount": [{"source": "a"}, {"source": "disk"}]}},
            {"config/mount/source": "a", "config/mount #2/source": "disk"},
        ),
    ],
)
def test_a_job_is_recorded_in_the_terms_of_its_file(task: Any, facts: Any) -> None:
    found = facts_of({"TaskGroups": [{"Name": "db", "Tasks": [{"Name": "db", **task}]}]})
    of_task = {"/".join(key.split(STEP)[2:]): value for key, value in found.items() if key.count(STEP) > 1}
    assert of_task == facts


def test_a_value_of_an_earlier_release_gets_todays_mask() -> None:
    old, new = {"a": {"lines": ["user = ann", "port = 1"]}}, {"a": {"lines": [f"user = {HIDDEN}", "port = 2"]}}
    assert with_masks_of(new, old) == {"a": {"lines": [f"user = {HIDDEN}", "port = 1"]}}


def test_the_rules_of_an_application_balancer_are_routes() -> None:
    api = stub(describe_listeners=lambda **_: {"Listeners": [{"ListenerArn": "l", "Protocol": "HTTP", "Port": 80}]})
    api.describe_rules.return_value = {"Rules": [{"Actions": [{"TargetGroupArn": "web"}]}]}
    balancer = {"LoadBalancerArn": "a", "Type": "application"}
    assert list(_routes(api, balancer, TARGETS | {"Protocol": "HTTP"})) == ["HTTP 80 -> HTTP 80"]


def test_a_negated_condition_has_no_alternatives() -> None:
    assert len(Condition("StringNotEquals", "aws:SourceVpc", ("a", "b")).alternatives()) == 1
    assert len(Condition("StringEquals", "aws:SourceVpc", ("a", "b")).alternatives()) == 2


@pytest.mark.parametrize(("one", "other"), [("logs/a", "logs/*x*"), ("logs/*x*", "logs/a")])
def test_a_name_overlaps_only_a_pattern_that_matches_it(one: str, other: str) -> None:
    assert not Names(one).overlaps(Names(other))
