"""The IAM policies in examples/nightly: AWS knows what they allow, and they allow what runs were seen to do.

tests/unit/ec2/test_ec2_least_policy.py has that a whole run needs each permission of the first one, and
test_aws_policy_reach.py what they allow on resources without the tag of a run.
"""

import json
from typing import Any

import pytest

from nomad_testkit.targets.aws.policy import Besides, needed_permissions, policy_file, seen_calls

# Of a managed policy, spaces not counted (IAM User Guide, "IAM and AWS STS quotas").
MOST_CHARACTERS = 6144
FILES: tuple[Besides | None, ...] = (None, "packer", "terraform")
EVERY: tuple[Besides | None, ...] = (*FILES, "promote")
FREE = {"sts:GetCallerIdentity"}
"""It needs no permission (API Reference of AWS STS)."""


def statements(besides: Besides | None) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(policy_file(besides).read_text())["Statement"]
    return found


def kinds_taken(action: str) -> dict[str, set[str]]:
    """List the kinds of resources that an action takes, each with its condition keys.

    By the Service Authorization Reference, as policy_sentry has it.
    """
    service, name = action.split(":")
    # Imported here: `pytest -m colocated` collects this file where only the package is installed.
    from policy_sentry.querying.actions import get_action_data

    rows = get_action_data(service, name)
    assert rows, f"AWS has no action {action}"
    taken = {
        kind_of(row["resource_arn_format"]): {key.partition("/")[0] for key in row["condition_keys"]}
        for row in rows[service]
    }
    return {kind: keys | taken.get("*", set()) for kind, keys in taken.items()}


def kind_of(arn: str) -> str:
    if ":s3:::" in arn:
        return "object" if "/" in arn else "bucket"
    return "*" if arn == "*" else arn.split(":", 5)[5].split("/")[0].split(":")[0]


@pytest.mark.parametrize("besides", FILES)
def test_a_policy_allows_the_seen_calls_and_fits_into_a_managed_one(besides: Besides | None) -> None:
    seen = set(seen_calls(besides) if besides else seen_calls("runs", "preflight", "faults", "rollouts"))
    seen |= set(seen_calls("state") if besides == "terraform" else ())
    allowed = {action for statement in statements(besides) for action in statement["Action"]}
    assert seen - allowed - FREE == set()
    assert len(json.dumps(statements(besides), separators=(",", ":"))) < MOST_CHARACTERS - 50


ACTIONS = [(one, action) for name in EVERY for one in statements(name) for action in one["Action"]]


@pytest.mark.parametrize(
    ("statement", "action"), ACTIONS, ids=lambda value: str(value) if isinstance(value, str) else value["Sid"]
)
def test_aws_knows_each_action_its_resources_and_its_conditions(statement: dict[str, Any], action: str) -> None:
    taken, condition = kinds_taken(action), statement.get("Condition", {})
    if statement["Resource"] == "*":
        assert action.partition(":")[2].startswith(("Describe", "List", "Get", "Simulate")), "only reading is unlimited"
        return
    resources = statement["Resource"]
    meant = taken.keys() & {kind_of(one) for one in ([resources] if isinstance(resources, str) else resources)}
    assert meant, f"{action} takes only {sorted(taken)}"
    keys = {key.partition("/")[0] for operator in condition.values() for key in operator}
    assert all(keys <= taken[kind] for kind in meant)


def test_the_preflight_asks_for_each_action_with_a_resource_that_it_takes() -> None:
    for action, resource, _ in needed_permissions():
        assert resource == "*" or kind_of(resource) in kinds_taken(action)
