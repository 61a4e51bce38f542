"""The IAM policies in ``examples/nightly``, and the recorded calls from which tests derive them."""

import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

from nomad_testkit.modules.bundle import examples_dir, fixtures_dir

Besides = Literal["packer", "terraform", "promote"]


def policy_file(besides: Besides | None = None) -> Path:
    """Return the policy that deployments need, what Packer or Terraform need in addition, or that of promotion."""
    return examples_dir() / "nightly" / f"iam-policy{f'-{besides}' if besides else ''}.json"


def policy_text(besides: Besides | None = None, partition: str = "aws") -> str:
    """Return a policy for one of AWS's partitions, such as ``aws-cn``."""
    text = policy_file(besides).read_text().replace("arn:aws:", f"arn:{partition}:")
    return text.replace('"ec2.amazonaws.com"', '"ec2.amazonaws.com.cn"') if partition == "aws-cn" else text


def seen_calls(*whose: str) -> tuple[str, ...]:
    """List the recorded calls of runs, preflight, faults, rollouts, packer, terraform or state, as IAM's actions."""
    recorded = json.loads((fixtures_dir() / "recorded" / "aws-calls.json").read_text())
    return tuple(sorted({call for part in whose for call in recorded[part]}))


def needed_permissions(partition: str = "aws") -> Iterator[tuple[str, str, Mapping[str, Mapping[str, Any]]]]:
    """Yield each action that deployments need, with each of its resources and the condition."""
    for statement in json.loads(policy_text(partition=partition))["Statement"]:
        actions, resources = statement["Action"], statement["Resource"]
        resources = [resources] if isinstance(resources, str) else resources
        for action in actions:
            for resource in resources if len(actions) == 1 else [_resource_of(action, resources)]:
                yield action, resource, statement.get("Condition", {})


def _resource_of(action: str, resources: Sequence[str]) -> str:
    """Find the resource of an action in a statement that has several of both: the last one in the action's name.

    >>> _resource_of("iam:AddRoleToInstanceProfile", ["arn:aws:iam::*:role/*", "arn:aws:iam::*:instance-profile/*"])
    'arn:aws:iam::*:instance-profile/*'
    """
    service, name = action.lower().split(":")
    candidates = [arn for arn in resources if arn == "*" or arn.split(":")[2] == service]
    return max(candidates, key=lambda arn: name.rfind(arn.rpartition(":")[2].partition("/")[0].replace("-", "")))
