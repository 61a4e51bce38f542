"""Which plans would take down a quorum of servers; the auto scaling group is that of a recorded plan."""

import json
from typing import Any

import pytest

from nomad_testkit.modules.bundle import fixtures_dir
from nomad_testkit.provision.terraform.changes.quorum_guard import quorum_risks

RECORDED = (fixtures_dir() / "recorded" / "tofu-plan-new-ami.json").read_text()
Planned = tuple[dict[str, Any], int]
"""A resource in a plan, and its number of servers."""


def group(size: int = 3, *, name: str = "servers", after: dict[str, Any] | None = None, **preferences: Any) -> Planned:
    """Return a group that gets a new AMI, by default one server at a time."""
    (resource,) = json.loads(RECORDED)["resource_changes"]
    values = resource["change"]["after"]
    values["instance_refresh"][0]["preferences"][0] |= {"instance_warmup": "120", **preferences}
    values |= {**dict.fromkeys(("min_size", "max_size", "desired_capacity"), size), **(after or {})}
    return resource | {"address": f"aws_autoscaling_group.{name}"}, size


def healthy(least: int, most: int | None = None, size: int = 3) -> Planned:
    return group(size, min_healthy_percentage=least, max_healthy_percentage=most)


def doing(planned: Planned, *actions: str) -> Planned:
    planned[0]["change"] |= {"actions": list(actions), "replace_paths": [["name"]]}
    return planned


def instances(*actions: str, **after: str) -> list[Planned]:
    """Return three single servers, of which the first ones get these actions."""
    before = {"instance_type": "t3.micro", "user_data": "old"}
    changes = [
        {"actions": one.split(), "before": before, "after": before | after} for one in (*actions, *["no-op"] * 3)
    ]
    return [({"address": f"aws_instance.s[{n}]", "type": "aws_instance", "change": changes[n]}, 1) for n in range(3)]


def hook(transition: str) -> Planned:
    name = group()[0]["change"]["after"]["name"]
    after = {"autoscaling_group_name": name, "lifecycle_transition": f"autoscaling:EC2_INSTANCE_{transition}"}
    return {"address": "hook", "type": "aws_autoscaling_lifecycle_hook", "change": {"after": after}}, 0


UNCHANGED = {"launch_template": group()[0]["change"]["before"]["launch_template"]}
SHRUNK = {**UNCHANGED, "min_size": 1}


def weighted(before: int, after: int) -> Planned:
    """Return a group of three servers whose desired capacity changes."""
    policy = {"mixed_instances_policy": [{"launch_template": [{"override": [{"weighted_capacity": "2"}]}]}]}
    planned = group(after={**SHRUNK, **policy, "max_size": before, "desired_capacity": after})
    planned[0]["change"]["before"] |= {**policy, "desired_capacity": before}
    return planned


POLICY = [{"min_healthy_percentage": 100, "max_healthy_percentage": 200}]
CASES = {
    "one at a time": ([group()], ""),
    "defaults": ([group(after={"instance_refresh": [{"preferences": []}]})], ""),
    "weighted": ([weighted(6, 4)], ""),
    "weighted, two go": ([weighted(6, 2)], "shrinks from 3 to 1"),
    "two thirds": ([healthy(66)], ""),
    "a third": ([healthy(33)], "2 of 3 servers"),
    "two of five": ([healthy(60, size=5)], ""),
    "three of five": ([healthy(40, size=5)], "replaces 3 at a time"),
    "all launched first": ([healthy(100, 200)], "3 of 6 servers would go at once, and a quorum is 4"),
    "policy": (
        [group(after={"instance_refresh": [{"preferences": []}], "instance_maintenance_policy": POLICY})],
        "at most 200%",
    ),
    "a group a zone": ([group(1, name=zone) for zone in "abc"], "aws_autoscaling_group.c has"),
    "one server": ([group(1)], "Only three or more"),
    "no warm-up": ([group(instance_warmup="0")], "warm-up of 0 s"),
    "no grace period": ([group(instance_warmup="", after={"health_check_grace_period": 5})], "warm-up of 5 s"),
    "launch hook": ([group(instance_warmup="0"), hook("LAUNCHING")], ""),
    "termination hook": ([group(instance_warmup="0"), hook("TERMINATING")], "warm-up of 0 s"),
    "load balancer": ([group(instance_warmup="0", after={"health_check_type": "ELB"})], ""),
    "no trigger": ([group(instance_warmup="0", after=UNCHANGED)], ""),
    "no refresh": ([group(after={"instance_refresh": []})], ""),
    "five to three": ([group(5, after={**SHRUNK, "max_size": 3})], ""),
    "three to one": ([group(after={**SHRUNK, "desired_capacity": 1})], "shrinks from 3 to 1"),
    "group replaced": ([doing(group(), "create", "delete")], "is replaced because of name"),
    "group destroyed": ([doing(group(), "delete")], "is destroyed"),
    "clients": ([group(), (doing(group(name="clients"), "delete")[0], 0)], ""),
    "one instance": (instances("delete create"), ""),
    "two instances": (instances("create delete", "delete"), "aws_instance.s[1] is destroyed\nChange one server"),
    "restarted": (instances("update", "update", user_data="new"), "is stopped to change user_data"),
    "tagged": (instances("update", "update", tags="new"), ""),
}


@pytest.mark.parametrize(("planned", "expected"), CASES.values(), ids=CASES)
def test_risks(planned: list[Planned], expected: str) -> None:
    servers = {resource["address"]: count for resource, count in planned}
    risks = quorum_risks({"resource_changes": [one for one, _ in planned]}, {"Consul": servers, "Nomad": servers})
    assert [risk.startswith("Consul and Nomad: ") and expected in risk for risk in risks] == [True] * bool(expected), (
        risks
    )
