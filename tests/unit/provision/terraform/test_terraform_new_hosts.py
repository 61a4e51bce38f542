"""Hosts are adopted although AWS weighs them, or shows new resources and tags with a delay."""

import itertools
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from botocore.exceptions import ClientError

from nomad_testkit.errors import DeployError, Lacking, WaitTimeout
from nomad_testkit.provision.terraform.hosts import adoption
from nomad_testkit.provision.terraform.hosts.groups import Group
from nomad_testkit.runs.tags import GROUP_TAG, tag_list
from nomad_testkit.targets.aws.capacity import require_unweighted
from nomad_testkit.wait import Deadline

RUN = "nt-20260101-abcdef"
SCALING, SINGLE = Group("clients", asg_name="a"), Group("clients", instance_ids=("i-0",))
BY_TAG = Group("clients", tag=("k", "v"), size=1)
NEW_INSTANCE = ("create_tags", "InvalidInstanceID.NotFound", "The instance ID 'i-0' does not exist")
NEW_GROUP = ("create_or_update_tags", "ValidationError", "AutoScalingGroup name not found - a")


class Aws:
    """A target with one group, whose first calls fail or miss what is new."""

    region = "us-east-1"

    def __init__(self, desired: int = 1, weights: Sequence[str | None] = (None,), *, hidden: int = 0) -> None:
        members = [
            {"InstanceId": f"i-{n}", "LifecycleState": "InService", **({"WeightedCapacity": weight} if weight else {})}
            for n, weight in enumerate(weights)
        ]
        self.group, self.hidden = {"DesiredCapacity": desired, "Instances": members}, hidden
        self.errors: list[tuple[str, str, str]] = []
        self.tagged: set[str] = set()
        self.listings = [[{"InstanceId": "i-0"}]]
        """The responses of DescribeInstances; the last one stays."""

    def client(self, service: str) -> Any:
        return self

    def describe_auto_scaling_groups(self, **_: object) -> dict[str, Any]:
        self.hidden -= 1
        return {"AutoScalingGroups": [self.group] if self.hidden < 0 else []}

    def get_paginator(self, call: str) -> Any:
        listed = self.listings.pop(0) if len(self.listings) > 1 else self.listings[0]
        page = {"AutoScalingGroups": [], "Reservations": [{"Instances": listed}]}
        return SimpleNamespace(paginate=lambda **_: [page])

    def create_tags(self, **request: Any) -> None:
        self._fail("create_tags")
        self.tagged.update(request["Resources"])

    def create_or_update_tags(self, **_: object) -> None:
        self._fail("create_or_update_tags")
        self.tagged.add("a")

    def _fail(self, call: str) -> None:
        if self.errors and self.errors[0][0] == call:
            _, code, message = self.errors.pop(0)
            raise ClientError({"Error": {"Code": code, "Message": message}}, call)


@pytest.fixture(autouse=True)
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(adoption, "INTERVAL", 0.0)


def soon() -> Deadline:
    return Deadline(50.0, clock=itertools.count(0.0).__next__)


def adopt(aws: Any, group: Group) -> int:
    return adoption.adopt([group], run_id=RUN, target=aws, tags={}, deadline=soon())["clients"]


@pytest.mark.parametrize(
    ("desired", "weights", "hosts"),
    [(4, ["2", "2"], 2), (5, ["4", "2"], 2), (1, ["8"], 1), (0, [], 0), (2, [None] * 3, 2)],
)
def test_a_full_group_counts_its_hosts(desired: int, weights: list[str | None], hosts: int) -> None:
    assert adopt(Aws(desired, weights), SCALING) == hosts


@pytest.mark.parametrize(
    ("group", "hidden", "errors", "tagged"),
    [
        (SCALING, 2, [], {"a", "i-0"}),
        (SCALING, 0, [NEW_GROUP, NEW_INSTANCE, NEW_INSTANCE], {"a", "i-0"}),
        (SCALING, 0, [("create_or_update_tags", "ResourceContention", "busy")], {"a", "i-0"}),
        (SINGLE, 0, [NEW_INSTANCE, ("create_tags", "RequestLimitExceeded", "slow down")], {"i-0"}),
        (BY_TAG, 0, [NEW_INSTANCE], {"i-0"}),
    ],
)
def test_what_aws_does_not_know_yet_is_tagged_later(
    group: Group, hidden: int, errors: list[tuple[str, str, str]], tagged: set[str]
) -> None:
    aws = Aws(hidden=hidden)
    aws.errors += errors
    assert (adopt(aws, group), aws.tagged) == (1, tagged)


@pytest.mark.parametrize(
    ("aws", "group", "errors", "said"),
    [
        (Aws(6, ["2", "2"]), SCALING, [], "last seen: 4 of 6"),
        (Aws(hidden=99), SCALING, [], "the state has 'a', which is no auto scaling group in us-east-1"),
        (Aws(), SINGLE, [NEW_INSTANCE] * 99, "the tags of the group clients; last seen: InvalidInstanceID.NotFound"),
        (Aws(), SINGLE, [("create_tags", "UnauthorizedOperation", "no")], "UnauthorizedOperation: no"),
    ],
)
def test_what_stays_missing_or_is_denied_fails(
    aws: Aws, group: Group, errors: list[tuple[str, str, str]], said: str
) -> None:
    aws.errors += errors
    with pytest.raises(DeployError, match=said):
        adopt(aws, group)


@pytest.mark.parametrize("group", [SCALING, SINGLE])
def test_new_tags_are_awaited(group: Group) -> None:
    aws: Any = Aws()
    stale, fresh = ([{"InstanceId": "i-0", "Tags": tag_list({GROUP_TAG: name})}] for name in ("hosts", "clients"))
    aws.listings = [[], stale]
    with pytest.raises(WaitTimeout, match="the run's tags; last seen: not on i-0"):
        adoption.await_tags([group], run_id=RUN, target=aws, deadline=soon())
    aws.listings = [[], stale, fresh]
    adoption.await_tags([group], run_id=RUN, target=aws, deadline=soon())


@pytest.mark.parametrize(
    "facts",
    [
        {"DesiredCapacityType": "vcpu"},
        {"MixedInstancesPolicy": {"LaunchTemplate": {"Overrides": [{"WeightedCapacity": "2"}]}}},
    ],
)
def test_an_empty_group_is_weighted_by_its_settings(facts: dict[str, Any]) -> None:
    with pytest.raises(Lacking, match="weighted capacity"):
        require_unweighted({"AutoScalingGroupName": "a", "Instances": [], **facts})
