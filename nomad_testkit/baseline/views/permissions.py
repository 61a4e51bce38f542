"""What the role of some hosts may do.

Two roles are compared by asking the evaluator of policies for everything that either one mentions. A wildcard is asked
for as it is written, so only a pattern that is at least as wide allows it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from nomad_testkit.baseline.record import Facts
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.views.delta import Delta, items_of
from nomad_testkit.baseline.wording import in_words
from nomad_testkit.ec2.api.policies import AccessRequest, Decision, evaluate, is_about
from nomad_testkit.redaction import HIDDEN, hide_known

Json = Mapping[str, Any]

_POLICIES, _BOUNDARY = "statements", "boundary"
_ALL_RESOURCES = re.compile(r"\*|arn:[^:]*:(s3:::|(?!s3:)[^:]*:[^:]*:[^:]*:([a-z-]+[/:])?)\*(/\*)?")
_ON_DATA = re.compile(r"(?i)(s3|kms|secretsmanager|dynamodb|iam):(?!List|Describe)|sts:AssumeRole")
"""Actions that reach others' data or rights on every resource. Many other actions take no resource at all."""


def role_facts(iam: Any, profile_arn: str, general: General) -> Facts:
    """Return the statements of an instance profile's role; none if EC2 may not assume it. Raise AWS_ERRORS."""
    if not profile_arn:
        return {}
    roles = iam.get_instance_profile(InstanceProfileName=profile_arn.rpartition("/")[2])["InstanceProfile"]["Roles"]
    if not roles:
        return {}
    name = roles[0]["RoleName"]
    role = iam.get_role(RoleName=name)["Role"]
    if not _trusts_ec2(role["AssumeRolePolicyDocument"]):
        return {}
    inline = iam.get_paginator("list_role_policies").paginate(RoleName=name).search("PolicyNames")
    documents = [iam.get_role_policy(RoleName=name, PolicyName=one)["PolicyDocument"] for one in inline]
    attached = iam.get_paginator("list_attached_role_policies").paginate(RoleName=name).search("AttachedPolicies")
    documents += [_managed(iam, one["PolicyArn"]) for one in attached]
    facts = {_POLICIES: statement_lines(documents, general)}
    if boundary := role.get("PermissionsBoundary", {}).get("PermissionsBoundaryArn"):
        facts[_BOUNDARY] = statement_lines([_managed(iam, boundary)], general)
    return facts


def _trusts_ec2(document: Json) -> bool:
    """Conditions are taken as met: only AWS knows the context in which EC2 assumes a role."""
    allowing = [{**one, "Condition": {}} for one in _listed(document.get("Statement")) if one["Effect"] == "Allow"]
    text, request = json.dumps({"Statement": allowing}), AccessRequest("sts:AssumeRole")
    return any(evaluate([text], request, f"ec2.amazonaws.{domain}") is Decision.ALLOWED for domain in ("com", "com.cn"))


def _managed(iam: Any, arn: str) -> Any:
    version = iam.get_policy(PolicyArn=arn)["Policy"]["DefaultVersionId"]
    return iam.get_policy_version(PolicyArn=arn, VersionId=version)["PolicyVersion"]["Document"]


def statement_lines(documents: Iterable[Json], general: General) -> list[str]:
    """Return each statement of some policies as JSON, without generated names and secrets."""

    def cleaned(name: str, value: Any) -> Any:
        if isinstance(value, dict):
            return {key: cleaned(key, one) for key, one in value.items() if key != "Sid"}
        if isinstance(value, list):
            return sorted(cleaned(name, one) for one in value)
        if name.lower() in ("sts:externalid", "aws:referer", "aws:useragent"):
            return HIDDEN
        # A policy variable has the same value for both roles, so it may stay a word.
        return hide_known(general(in_words(value))).replace("${", "{")

    statements = [one for document in documents for one in _listed(document.get("Statement"))]
    return sorted({json.dumps(cleaned("", one), sort_keys=True) for one in statements})


def compare_roles(old: Facts, new: Facts) -> Iterator[Delta]:
    """Yield each action with the resources on which it is no longer allowed, or newly."""
    if old == new:
        return
    lines = {line for facts in (old, new) for value in facts.values() for line in items_of(value)}
    statements = [json.loads(line) for line in sorted(lines)]
    actions = {action.lower(): action for one in statements for action in _mentioned(one, "Action")}
    for action in sorted(actions.values()):
        requests = _requests(action, [one for one in statements if is_about(one, action)])
        before, now = ([one for one in requests if _allows(facts, one)] for facts in (old, new))
        lost, gained = [one for one in before if one not in now], [one for one in now if one not in before]
        on_everything = any(_ALL_RESOURCES.fullmatch(one.resource) and not one.context for one in gained)
        is_wide = bool(gained and "*" in action) or bool(on_everything and (before or _ON_DATA.match(action)))
        if lost or gained:
            detail = "a wildcard grant" if is_wide else ""
            yield Delta(action, _in_words(lost), _in_words(gained), bool(lost) or is_wide, detail)


def _requests(action: str, statements: Sequence[Json]) -> list[AccessRequest]:
    resources = sorted({resource for one in statements for resource in _mentioned(one, "Resource")})
    contexts: list[Mapping[str, Sequence[str]]] = [{}]
    for statement in statements:
        contexts += [context for context in _contexts(statement) if context not in contexts]
    return [AccessRequest(action, resource, context) for resource in resources for context in contexts]


def _contexts(statement: Json) -> Iterator[dict[str, list[str]]]:
    """Yield a context for each value in a statement's conditions, with values that meet its other conditions."""
    wanted, usual = [], {}
    for operator, keys in statement.get("Condition", {}).items():
        for key, values in keys.items():
            for value in _listed(values):
                example = value.partition("/")[0] if "IpAddress" in operator else value
                wanted.append((key, example))
                if "Not" not in operator and (operator, value) != ("Null", "true"):
                    usual[key] = [example]
    for key, example in wanted:
        yield {**usual, key: [example]}


def _allows(role: Facts, request: AccessRequest) -> bool:
    for part in (_POLICIES, _BOUNDARY) if _BOUNDARY in role else (_POLICIES,):
        document = f'{{"Statement": [{",".join(items_of(role.get(part)))}]}}'
        if evaluate([document], request) is not Decision.ALLOWED:
            return False
    return True


def _mentioned(statement: Json, element: str) -> list[str]:
    if element in statement:
        return _listed(statement[element])
    return ["*", *_listed(statement.get(f"Not{element}"))]


def _listed(value: Any) -> list[Any]:
    if value is None:
        return []
    return value if isinstance(value, list) else [value]


def _in_words(requests: Sequence[AccessRequest]) -> str | None:
    places: dict[str, str] = {}
    for one in requests:  # that without a context comes first
        conditions = " and ".join(f"{key} is {values[0]}" for key, values in one.context.items())
        places.setdefault(one.resource, f"{one.resource} if {conditions}" if conditions else one.resource)
    return f"allowed on {', '.join(places.values())}" if places else None
