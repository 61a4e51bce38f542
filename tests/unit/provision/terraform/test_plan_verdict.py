"""The verdict on the plan of an upgrade."""

from typing import Any

import pytest

from nomad_testkit.provision.terraform.changes.plan_verdict import PlanVerdict, judge_plan

GROUP, REPLACE = "aws_autoscaling_group.servers", ["delete", "create"]


def planned(address: str, actions: list[str], forcing: str = "", before: Any = (), **after: Any) -> Any:
    change = {
        "actions": actions,
        "before": None if actions == ["create"] else {"id": address, **dict(before)},
        "after": None if actions == ["delete"] else after,
        "replace_paths": [[name] for name in forcing.split()],
    }
    return {"address": address, "type": address.partition(".")[0], "change": change}


def judged(*resources: Any, servers: Any = ()) -> PlanVerdict:
    hosts, outputs = [*servers, "aws_instance.client"], {"ids": ["aws_security_group.shared"]}
    return judge_plan({"resource_changes": resources}, {"Nomad": dict(servers)}, hosts, outputs)


@pytest.mark.parametrize(
    ("address", "forcing", "lost"),
    [
        ("aws_ebs_volume.a", "encrypted", "its data"),
        ("unheard_of.a", "name", "its data"),
        ("aws_instance.database", "subnet_id", "its data"),
        ("random_id.gossip", "byte_length", "its secret"),
        ("aws_lb.a", "name", "the address that others use"),
        ("aws_security_group.shared", "description", "the id that others have from the output ids"),
        ("aws_security_group.own", "description", ""),
        ("aws_launch_configuration.a", "image_id", ""),
        ("aws_iam_role_policy_attachment.a", "role", ""),
        ("aws_instance.client", "subnet_id", ""),
        ("aws_instance.bastion", "ami", ""),
        ("random_id.suffix", "keepers", ""),
    ],
)
def test_what_a_replacement_loses(address: str, forcing: str, lost: str) -> None:
    expected = [f"in the upgrade, {address} is replaced because of {forcing}, which loses {lost}"] if lost else []
    assert [one.cause for one in judged(planned(address, REPLACE, forcing)).of_data] == expected


def test_the_remedy_has_the_moved_block() -> None:
    new = [planned(f'aws_s3_bucket.this["{name}"]', ["create"], bucket=name) for name in "ab"]
    (failure,) = judged(planned("aws_s3_bucket.b", ["delete"], before={"bucket": "b"}), *new).of_data
    assert failure.remedy == 'Add a moved block with from = aws_s3_bucket.b and to = aws_s3_bucket.this["b"].'


@pytest.mark.parametrize("count", [1, 3])
def test_a_replaced_group_of_servers_loses_the_quorum(count: int) -> None:
    (failure,) = judged(planned(GROUP, REPLACE, "name"), servers={GROUP: count}).of_quorum
    assert failure.cause.endswith("because of name, which loses Nomad's quorum")


@pytest.mark.parametrize(("healthy", "fails"), [(66, False), (0, True)])
def test_the_refresh_of_one_server_is_judged_as_that_of_three(healthy: int, fails: bool) -> None:
    refresh = [{"preferences": [{"min_healthy_percentage": healthy}]}]
    group = planned(GROUP, ["update"], launch_template="new", max_size=1, instance_refresh=refresh)
    assert bool(judged(group, servers={GROUP: 1}).of_quorum) == fails


@pytest.mark.parametrize(
    ("actions", "forcing", "fails"),
    [(REPLACE, "ami user_data", False), (REPLACE, "ami subnet_id", True), (["delete"], "", True)],
)
def test_instances_may_get_a_new_ami(actions: list[str], forcing: str, fails: bool) -> None:
    servers = {f"aws_instance.server[{number}]": 1 for number in range(3)}
    verdict = judged(*(planned(one, actions, forcing) for one in servers), servers=servers)
    assert (len(verdict.of_quorum), len(verdict.warnings), verdict.of_data) == (fails, not fails, [])


@pytest.mark.parametrize(("actions", "fails"), [(["no-op"], True), (REPLACE, False)])
def test_a_security_group_cannot_go_before_its_hosts(actions: list[str], fails: bool) -> None:
    template = planned("aws_launch_template.a", ["update"], before={"groups": ["aws_security_group.own"]})
    group = planned(GROUP, actions, before={"desired_capacity": 1, "launch_template": [{"id": template["address"]}]})
    assert bool(judged(planned("aws_security_group.own", REPLACE, "name"), template, group).of_data) == fails
