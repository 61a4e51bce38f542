"""Recognise AWS's answer to a call that botocore sent twice because the first response was lost."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from nomad_testkit.modules.steps import Step
from nomad_testkit.runs.tags import INSTANCE_PROFILE, ROLE, RUN_TAG, tag_value
from nomad_testkit.sweep.resources import KINDS
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of, is_not_found
from nomad_testkit.wait import Ok, Pending

_DUPLICATE = frozenset(
    {
        "AlreadyExists",
        "AlreadyExistsFault",
        "EntityAlreadyExists",
        "InvalidGroup.Duplicate",
        "InvalidKeyPair.Duplicate",
        "InvalidLaunchTemplateName.AlreadyExistsException",
    }
)
_DONE = {
    "add_role_to_instance_profile": frozenset({"EntityAlreadyExists", "LimitExceeded"}),
    "authorize_security_group_egress": frozenset({"InvalidPermission.Duplicate"}),
    "authorize_security_group_ingress": frozenset({"InvalidPermission.Duplicate"}),
    "revoke_security_group_egress": frozenset({"InvalidPermission.NotFound"}),
}
"""AWS's error codes for a change that has already been made completely."""

Found = Ok[Mapping[str, Any]] | Pending | str | None


def earlier_result(step: Step, client: Any, arguments: Mapping[str, Any], run_id: str, error: Exception) -> Found:
    """Return the step's result if an earlier attempt has already carried it out.

    Return Pending if AWS does not show the resource yet, a description of its owner if it belongs to another run, and
    None for any other error. Raise boto3's errors unchanged.
    """
    code = code_of(error)
    if step.creates is None:
        done = code in _DONE.get(step.action, ()) and (code != "LimitExceeded" or _has_role(client, arguments))
        return Ok({}) if done else None
    if code not in _DUPLICATE:
        return None
    kind, name = step.creates.kind, step.creates.name
    try:
        answer, tags = _described(kind, name, client, arguments)
    except (LookupError, *AWS_ERRORS) as other:
        if isinstance(other, LookupError) or is_not_found(other):
            return Pending(f"{kind} {name} exists by AWS's response ({code}), but is not visible yet")
        raise
    owner = tag_value(tags, RUN_TAG)
    if owner == run_id:
        return Ok(answer)
    whose = f"its tag says {owner}" if owner else f"it lacks the tag {RUN_TAG}"
    return f"it does not belong to run {run_id}: {whose}; delete it, or give the example another name"


def _described(
    kind: str, name: str, client: Any, arguments: Mapping[str, Any]
) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Return the response of its creation, rebuilt, and its tags. Raise LookupError if AWS does not show it."""
    if kind in KINDS:
        vpc_id = arguments.get("VpcId")
        resources = [resource for resource in KINDS[kind].find(client, name) if resource.get("VpcId") == vpc_id]
        facts = resources[0]
        return {**facts, "LaunchTemplate": facts}, facts.get("Tags", [])
    if kind == ROLE:
        return {"Role": client.get_role(RoleName=name)["Role"]}, client.list_role_tags(RoleName=name)["Tags"]
    if kind == INSTANCE_PROFILE:
        facts = client.get_instance_profile(InstanceProfileName=name)["InstanceProfile"]
        return {"InstanceProfile": facts}, facts.get("Tags", [])
    raise LookupError(kind)


def _has_role(iam: Any, arguments: Mapping[str, Any]) -> bool:
    profile = iam.get_instance_profile(InstanceProfileName=arguments["InstanceProfileName"])["InstanceProfile"]
    return any(role["RoleName"] == arguments["RoleName"] for role in profile["Roles"])
