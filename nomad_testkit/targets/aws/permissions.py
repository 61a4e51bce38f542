"""Find missing permissions before anything is created.

IAM's simulator (SimulatePrincipalPolicy) checks every call of a run, on the resources in the policy for deployments.
EC2's ``DryRun`` checks the creation of EC2's resources as the real call would; it overrules the simulator.
"""

import itertools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Any

from nomad_testkit.errors import Requirement
from nomad_testkit.runs.tags import RUN_TAG, tag_specification
from nomad_testkit.targets.aws.account import Identity
from nomad_testkit.targets.aws.errors import AWS_ERRORS, DENIED, code_of, describe_error
from nomad_testkit.targets.aws.policy import needed_permissions, seen_calls
from nomad_testkit.targets.base import LaunchRequest
lazy from nomad_testkit.events import Progress

REMEDY = "allow it, as the policy does that `nomad-testkit iam-policy` prints"
_POLICY_REMEDY = (
    'give the example\'s module what the policy requires, such as metadata_http_tokens = "required", '
    "root_volume_encrypted = true or tags, or ask who manages the policies of the account"
)
EXAMPLE_RUN = "nt-20000101-000000"
"""The id of a run that never exists: a dry run creates nothing."""
_EXPLICITLY = "explicit deny"
"""Part of AWS's answer if a policy denies a call, and not only lacks a permission."""
_WOULD_SUCCEED = "DryRunOperation"
_PASSES = frozenset({"InternalError", "RequestLimitExceeded", "ServiceUnavailable", "Unavailable"})
# Nobody's key: a dry run does not import it.
_PUBLIC_KEY = b"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA nomad-testkit"

_TYPES = {
    "aws:currenttime": "date",
    "aws:multifactorauthage": "numeric",
    "aws:multifactorauthpresent": "boolean",
    "aws:principalisawsservice": "boolean",
    "aws:securetransport": "boolean",
    "aws:sourceip": "ip",
    "aws:tokenissuetime": "date",
    "aws:viaawsservice": "boolean",
    "aws:vpcsourceip": "ip",
}
"""The types of condition keys that are not strings (IAM User Guide, "AWS global condition context keys")."""


def missing_permissions(
    client: Callable[[str], Any],
    identity: Identity,
    *,
    region: str,
    vpc_id: str,
    remark: Progress,
    context: Mapping[str, str] | None = None,
) -> list[Requirement]:
    """List the permissions that a run needs and these credentials lack; `remark` gets what could not be checked.

    `context` holds values of condition keys in the caller's policies, such as ``aws:SourceIp``.
    """
    tried = dict(_dry_runs(client("ec2"), vpc_id, remark))
    denied = _simulated(client("iam"), identity, region, context or {}, remark)
    optional = {*seen_calls("preflight", "faults")} - {*seen_calls("runs")}
    if besides := sorted({action for action, _ in denied} & optional):
        remark(f"not allowed, but only tests of faults and this preflight need it: {', '.join(besides)}")
    allowed = {action for action, said in tried.items() if said == _WOULD_SUCCEED}
    denied = {key: why for key, why in denied.items() if key[0] not in optional | allowed}
    known = {action for action, _ in denied}
    for action, said in tried.items():
        if action not in allowed | known:
            denied[action, f"resources in {region}"] = said
    return [
        Requirement(f"the permission {action} on {where} ({why})", REMEDY) for (action, where), why in denied.items()
    ]


def launch_refusals(ec2: Any, launches: Sequence[LaunchRequest], remark: Progress) -> list[Requirement]:
    """Try the launch of each group with RunInstances and DryRun, and list what EC2 refuses.

    A missing permission is only a remark: the policy of `nomad-testkit iam-policy` requires a launch template of a run,
    which does not exist yet. A policy that denies the launch, for example one without encryption, is an error.
    """
    missing = []
    for launch in filter(attrgetter("image_id"), launches):
        reported: set[str] = set()
        for subnet in launch.subnets:
            try_it = partial(
                ec2.run_instances,
                DryRun=True,
                ImageId=launch.image_id,
                InstanceType=launch.instance_type,
                MinCount=1,
                MaxCount=launch.count,
                SubnetId=subnet.subnet_id,
                **{"TagSpecifications": _tagged("instance", "volume", "network-interface"), **launch.options},
            )
            code, said = _dry(try_it)
            short = without_encoded_message(said)
            # Report the same refusal of a group once, with its first subnet.
            if short in reported:
                continue
            reported.add(short)
            what = (
                f"{launch.count} x {launch.instance_type} of {launch.image_id} in {subnet.subnet_id} ({launch.group})"
            )
            if code in DENIED and _EXPLICITLY in said:
                missing.append(Requirement(f"a launch of {what}: a policy denies it: {short}", _POLICY_REMEDY))
            elif code in DENIED or code in _PASSES:
                remark(f"the launch of {what} could not be tried: {short}")
            elif code != _WOULD_SUCCEED:
                missing.append(Requirement(f"a launch of {what}: EC2 refuses it: {said}", "change what it names"))
    return missing


def _tagged(*kinds: str) -> list[dict[str, Any]]:
    return [tag_specification(kind, {RUN_TAG: EXAMPLE_RUN}) for kind in kinds]


def _dry_runs(ec2: Any, vpc_id: str, remark: Progress) -> Iterator[tuple[str, str]]:
    """Try the creation of each EC2 resource with DryRun, and yield each action with the result."""
    name = f"nomad-testkit-{EXAMPLE_RUN}"
    calls: Mapping[str, Callable[[], object]] = {
        "ec2:CreateSecurityGroup": lambda: ec2.create_security_group(
            DryRun=True, GroupName=name, Description=name, VpcId=vpc_id, TagSpecifications=_tagged("security-group")
        ),
        "ec2:CreateLaunchTemplate": lambda: ec2.create_launch_template(
            DryRun=True,
            LaunchTemplateName=name,
            LaunchTemplateData={"InstanceType": "t3.micro"},
            TagSpecifications=_tagged("launch-template"),
        ),
        "ec2:ImportKeyPair": lambda: ec2.import_key_pair(
            DryRun=True, KeyName=name, PublicKeyMaterial=_PUBLIC_KEY, TagSpecifications=_tagged("key-pair")
        ),
    }
    for action, call in calls.items():
        code, said = _dry(call)
        if code == _WOULD_SUCCEED or code in DENIED:
            yield action, without_encoded_message(said)
        else:
            remark(f"{action} could not be tried: {said}")


def _dry(call: Callable[[], object]) -> tuple[str, str]:
    """Make a call with DryRun; return AWS's code and the refusal, both DryRunOperation if it would have succeeded."""
    try:
        call()
    except AWS_ERRORS as error:
        if code_of(error) != _WOULD_SUCCEED:
            return code_of(error), describe_error(error)
    return _WOULD_SUCCEED, _WOULD_SUCCEED


def without_encoded_message(said: str) -> str:
    """Remove the long encoded message, which only sts:DecodeAuthorizationMessage can read."""
    return said.partition(" Encoded authorization failure message")[0]


def _simulated(
    iam: Any, identity: Identity, region: str, known: Mapping[str, str], remark: Progress
) -> dict[tuple[str, str], str]:
    """Map the actions that are not allowed, each with its resource, to the reason."""
    source = _principal(iam, identity, remark)
    if source is None:
        return {}
    denied: dict[tuple[str, str], str] = {}
    unsure: dict[tuple[str, ...], set[str]] = {}
    organization: set[str] = set()
    try:
        for resource, condition, actions in _questions(identity, region):
            pages = iam.get_paginator("simulate_principal_policy").paginate(
                PolicySourceArn=source,
                ActionNames=actions,
                ResourceArns=[resource],
                ContextEntries=list(_context(condition, resource, identity.account, region, known)),
            )
            for result in itertools.chain.from_iterable(page["EvaluationResults"] for page in pages):
                action, decision = result["EvalActionName"], result["EvalDecision"]
                if decision == "allowed":
                    continue
                # The simulator takes a condition of the organization's policies for a denial.
                if result.get("OrganizationsDecisionDetail", {}).get("AllowedByOrganizations") is False:
                    organization.add(action)
                    continue
                # A condition needs a value that only real calls have, such as MFA or the caller's address.
                if unknown := result.get("MissingContextValues"):
                    unsure.setdefault(tuple(sorted(unknown)), set()).add(action)
                else:
                    why = "denied by a policy" if decision == "explicitDeny" else "no policy allows it"
                    denied[action, resource] = why
    except AWS_ERRORS as error:
        remark(f"permissions could not be simulated (iam:SimulatePrincipalPolicy): {describe_error(error)}")
        return {}
    if organization:
        remark(
            f"could not check whether {', '.join(sorted(organization))} is allowed: the organization's policies have "
            "conditions, which IAM's simulator does not evaluate"
        )
    for unknown, some in sorted(unsure.items()):
        remark(
            f"could not check whether {', '.join(sorted(some))} is allowed: the policies depend on "
            f"{', '.join(unknown)}, which only real calls have; set it with --nomad-aws-context KEY=VALUE"
        )
    return denied


def _principal(iam: Any, identity: Identity, remark: Progress) -> str | None:
    """Return the ARN of the user or role whose policies apply; None if it cannot be simulated."""
    kind = re.fullmatch(
        r"arn:([\w-]+):(iam|sts)::[0-9]*:(root|user/.+|assumed-role/([^/]+)/.+|federated-user/.+)", identity.arn
    )
    if kind is None or kind[3].startswith("federated-user"):
        remark(f"permissions could not be simulated: {identity.arn} is neither a user nor a role")
        return None
    if kind[3] == "root":
        remark("these credentials belong to the account's root user, who may do everything; a dedicated role is safer")
        return None
    role = kind[4]
    if role is None:
        return identity.arn
    try:
        return str(iam.get_role(RoleName=role)["Role"]["Arn"])
    except AWS_ERRORS:  # the path of the role stays unknown; most roles have none
        return f"arn:{kind[1]}:iam::{identity.account}:role/{role}"


def _questions(identity: Identity, region: str) -> Iterator[tuple[str, Mapping[str, Mapping[str, Any]], list[str]]]:
    """Group needed permissions that differ only in their action; yield the resource, the conditions and the actions."""
    together: dict[tuple[str, str], tuple[Mapping[str, Mapping[str, Any]], list[str]]] = {}
    for action, resource, condition in needed_permissions(identity.partition):
        key = (_instance_of(resource, identity.account, region), repr(condition))
        together.setdefault(key, (condition, []))[1].append(action)
    for (resource, _), (condition, actions) in together.items():
        yield resource, condition, actions


def _instance_of(pattern: str, account: str, region: str) -> str:
    """Turn a pattern into one ARN, which the simulator requires.

    >>> _instance_of("arn:aws:ec2:*:*:volume/*", "123456789012", "us-east-1")
    'arn:aws:ec2:us-east-1:123456789012:volume/nt-20000101-000000'
    """
    if pattern == "*":
        return pattern
    parts = pattern.split(":", 5)
    parts[3] = region if parts[3] == "*" else parts[3]
    parts[4] = account if parts[4] == "*" else parts[4]
    name = parts[5].replace("*-nt-????????-??????", f"nomad-{EXAMPLE_RUN}").replace("*", EXAMPLE_RUN)
    return ":".join([*parts[:5], name])


def _context(
    condition: Mapping[str, Mapping[str, Any]], resource: str, account: str, region: str, known: Mapping[str, str]
) -> Iterator[dict[str, Any]]:
    """Yield the values of condition keys in a run's calls."""
    values = {**known, "aws:RequestedRegion": region}
    for operator, keys in condition.items():
        for key, value in keys.items():
            if operator == "Null":
                values[key] = EXAMPLE_RUN
            elif isinstance(value, str):
                values[key] = _instance_of(value, account, region) if value.startswith("arn:") else value
            else:
                values[key] = next((action for action in value if _created_by(action, resource)), value[0])
    for key, value in values.items():
        yield {"ContextKeyName": key, "ContextKeyValues": [value], "ContextKeyType": _TYPES.get(key.lower(), "string")}


def _created_by(action: str, resource: str) -> bool:
    """Return whether a call creates resources of this kind, such as ImportKeyPair a key pair."""
    words = re.sub(r"[^a-z]", "", resource.rpartition(":")[2].partition("/")[0])
    return words in action.lower()
