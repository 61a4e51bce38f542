"""What the role of some hosts may do.

Two roles are compared by asking the evaluator of policies for everything that either one mentions. A wildcard is asked
for as it is written, so only a pattern that is at least as wide allows it. What no such request shows is a loss too,
unless a rule of the new role covers it.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_network
from itertools import chain
from typing import Any

from nomad_testkit.baseline.record import Facts
from nomad_testkit.baseline.sentences import THE_ROLE
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.views.delta import Delta, items_of
from nomad_testkit.baseline.views.rules import Doubt, Names, Role, Rule
from nomad_testkit.baseline.wording import hidden, in_words
from nomad_testkit.ec2.api.policies import AccessRequest, Decision, evaluate, is_about, listed
from nomad_testkit.redaction import hide_known
from nomad_testkit.words import short_list

Json = Mapping[str, Any]

_POLICIES, _BOUNDARY = "statements", "boundary"
_OF_AWS, _BOUNDARY_OF_AWS = "AWS's policy ", "AWS's boundary "
"""Begin the keys of the policies that AWS manages. It changes them without a change of the team's."""
_ALL_RESOURCES = re.compile(r"\*|arn:[^:]*:(s3:::|(?!s3:)[^:]*:[^:]*:[^:]*:([a-z-]+[/:])?)\*(/\*)?")
_ON_DATA = re.compile(r"(?i)(s3|kms|secretsmanager|dynamodb|iam):(?!List|Describe)|sts:AssumeRole")
"""Actions that reach others' data or rights on every resource. Many other actions take no resource at all."""
_WILDCARD = "a wildcard grant"
_MOST_NAMED = 3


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
    facts = {}
    for arn in (one["PolicyArn"] for one in attached):
        if name_at_aws := _name_at_aws(arn):
            facts[_OF_AWS + name_at_aws] = statement_lines([_managed(iam, arn)], general)
        else:
            documents.append(_managed(iam, arn))
    facts[_POLICIES] = statement_lines(documents, general)
    if boundary := role.get("PermissionsBoundary", {}).get("PermissionsBoundaryArn"):
        key = _BOUNDARY_OF_AWS + _name_at_aws(boundary) if _name_at_aws(boundary) else _BOUNDARY
        facts[key] = statement_lines([_managed(iam, boundary)], general)
    return facts


def _name_at_aws(arn: str) -> str:
    """Return the name of a policy that AWS manages; empty for one of the account."""
    return arn.rpartition("/")[2] if ":iam::aws:policy/" in arn else ""


def _trusts_ec2(document: Json) -> bool:
    """Conditions are taken as met: only AWS knows the context in which EC2 assumes a role."""
    allowing = [{**one, "Condition": {}} for one in listed(document.get("Statement")) if one["Effect"] == "Allow"]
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
            return hidden("", general(in_words(value)))
        # A policy variable has the same value for both roles, so it may stay a word.
        return hide_known(general(in_words(value))).replace("${", "{")

    statements = [one for document in documents for one in listed(document.get("Statement"))]
    return sorted({json.dumps(cleaned("", one), sort_keys=True) for one in statements})


def compare_roles(old: Facts, new: Facts) -> Iterator[Delta]:
    """Yield each action with the resources on which it is no longer allowed, or newly; and what AWS has changed."""
    of_aws = {key: new[key] for key in old.keys() & new.keys() if key.startswith((_OF_AWS, _BOUNDARY_OF_AWS))}
    for key, lines in sorted(of_aws.items()):
        if lines != old[key]:
            yield Delta(key, True, True, detail=_changed_by_aws({_POLICIES: old[key]}, {_POLICIES: lines}))
    yield from _compare(merged_policies({**old, **of_aws}), merged_policies(new))


def _changed_by_aws(old: Facts, new: Facts) -> str:
    actions = [delta.key for delta in _compare(old, new)]
    return f"AWS has changed {short_list(actions, _MOST_NAMED) or 'its text'}"


def merged_policies(facts: Facts) -> Facts:
    """Return the statements of all policies under one key, and those of the boundary under another."""
    merged: dict[str, list[str]] = {}
    for key, lines in facts.items():
        part = _BOUNDARY if key.startswith((_BOUNDARY, _BOUNDARY_OF_AWS)) else _POLICIES
        merged[part] = sorted({*merged.get(part, ()), *items_of(lines)})
    return merged


def _compare(old: Facts, new: Facts) -> list[Delta]:
    """Return one difference for each action. The rules add the losses, gains and rewordings that no request shows."""
    if old == new:
        return []
    deltas, lost, gained = _by_requests(old, new)
    before, now = _role(old), _role(new)

    for action, doubts in _by_action(before.not_proven_in(now), lost).items():
        deltas[action] = _with_doubts(deltas.get(action), doubts, before, now)

    for action, doubts in _by_action(now.not_proven_in(before), gained).items():
        gain = _gain(doubts)
        if action not in deltas or (gain.is_loss and not deltas[action].is_loss):
            deltas[action] = gain
        elif gain.is_loss:  # or an acceptance of the loss would cover it
            deltas[action] = deltas[action]._replace(items=deltas[action].items + gain.items)

    for reworded in _rewordings(before, now, [*lost, *gained]):
        deltas.setdefault(reworded.key.lower(), reworded)
    told = [one._replace(sentence=_sentence(one, lost, before, now)) for one in deltas.values()]
    return sorted(told, key=lambda delta: delta.key)


def _sentence(delta: Delta, lost: Sequence[AccessRequest], old: Role, new: Role) -> str:
    """Tell what has become of one action; `lost` are the lost requests of all."""
    if delta.old is True:
        return f"{THE_ROLE}has other conditions for {delta.key}, which allow no less"
    own = _most_general([one for one in lost if one.action == delta.key])
    if delta.old and not own:
        return f"{THE_ROLE}may have lost {delta.key}: it was {delta.old}, and is {delta.new or 'not allowed'} now"
    clauses = [_fate(one, old, new) for one in own]
    if delta.new and not str(delta.new).startswith("denied"):
        clauses.append(f"now allows {delta.key} {str(delta.new).removeprefix('allowed ')}")
    warning = f" ({delta.detail})" if delta.detail else ""
    return f"{THE_ROLE}{', and '.join(dict.fromkeys(clauses))}{warning}"


def _fate(lost: AccessRequest, old: Role, new: Role) -> str:
    """A permission that has got a condition or fewer resources is not gone."""
    if denials := [str(one) for one in new.rules if not one.allows and one not in old.rules and one.is_about(lost)]:
        return f"now denies {lost.action} on {' and '.join(denials)}"
    place = str(_in_words([lost])).removeprefix("allowed ")
    left = new.parts_left(lost)
    if not left:
        return f"no longer allows {lost.action} {place}"
    if "*" in lost.action and any(one.action != lost.action for one in left):
        actions = short_list(list(dict.fromkeys(one.action for one in left)), _MOST_NAMED)
        return f"no longer allows all of {lost.action} {place}, but only {actions}"
    if all(one.resources.covers(Names(lost.resource)) for one in left):
        conditions = dict.fromkeys(" and ".join(map(str, one.conditions)) for one in left)
        return f"now allows {lost.action} on {lost.resource} only if {' or '.join(conditions)}"
    return f"now allows {lost.action} only on {' and '.join(map(str, left))}, instead of {lost.resource}"


def _gain(doubts: Sequence[Doubt]) -> Delta:
    """Describe the new rules for one action. A new wildcard counts as a loss."""
    is_wide = any("*" in doubt.rule.action and doubt.denial is None for doubt in doubts)
    allowed = _rules_in_words(doubt.rule for doubt in doubts)
    items = tuple(f"is new: {_rules_in_words([doubt.rule])}" for doubt in doubts)
    return Delta(doubts[0].action, None, allowed, is_wide, _WILDCARD if is_wide else "", items)


def _rewordings(old: Role, new: Role, shown: Sequence[AccessRequest]) -> Iterator[Delta]:
    for rule in old.rules:
        if rule.conditions and rule not in new.rules and not any(map(rule.is_about, shown)):
            yield Delta(rule.action, True, True, detail="its conditions differ, and allow no less")


def _by_requests(old: Facts, new: Facts) -> tuple[dict[str, Delta], list[AccessRequest], list[AccessRequest]]:
    """Return what requests show for each action in lower case, and the requests that are lost and gained."""
    lines = {line for facts in (old, new) for value in facts.values() for line in items_of(value)}
    statements = [json.loads(line) for line in sorted(lines)]
    actions = {action.lower(): action for one in statements for action in _mentioned(one, "Action")}
    deltas, all_lost, all_gained = {}, [], []
    for action in actions.values():
        own = [one for one in statements if is_about(one, action)]
        requests = _requests(action, own)
        before, now = ([one for one in requests if _allows(facts, one)] for facts in (old, new))
        lost, gained = [one for one in before if one not in now], [one for one in now if one not in before]
        on_everything = [one for one in gained if _ALL_RESOURCES.fullmatch(one.resource) and not one.context]
        wide = on_everything if before or _ON_DATA.match(action) else []
        if "*" in action:
            wide = gained
        if lost or gained:
            # A narrower network may begin with the same address, so an item has both ends of the one that is left.
            now += [one for one in _requests(action, own, _last_address) if one not in now and _allows(new, one)]
            detail, items = _WILDCARD if wide else "", tuple(_items(lost, wide, now))
            deltas[action.lower()] = Delta(action, _in_words(lost), _in_words(gained), bool(items), detail, items)
        all_lost += lost
        all_gained += gained
    return deltas, all_lost, all_gained


def _items(lost: list[AccessRequest], wide: list[AccessRequest], allowed: list[AccessRequest]) -> Iterator[str]:
    """Yield an item for each resource, or for each of its conditions if only those differ, with what is left of it."""
    for one in _most_general(lost):
        rest = [other for other in allowed if Names(one.resource).covers(Names(other.resource))]
        rest = _most_general([other for other in rest if one.context.items() <= other.context.items()])
        yield f"is gone, was {_in_words([one])}" + "".join(f"; still {_in_words([other])}" for other in rest)
    yield from (f"is new: {_in_words([one])}" for one in _most_general(wide))


def _most_general(requests: Sequence[AccessRequest]) -> list[AccessRequest]:
    unconditional = {one.resource for one in requests if not one.context}
    return [one for one in requests if not one.context or one.resource not in unconditional]


def _role(facts: Facts) -> Role:
    boundary = map(json.loads, items_of(facts[_BOUNDARY])) if _BOUNDARY in facts else None
    return Role(map(json.loads, items_of(facts.get(_POLICIES))), boundary)


def _by_action(doubts: Iterable[Doubt], shown: Sequence[AccessRequest]) -> dict[str, list[Doubt]]:
    """Group the doubts that none of the `shown` requests explains."""
    of_action: dict[str, list[AccessRequest]] = {}
    for request in shown:
        of_action.setdefault(request.action.lower(), []).append(request)
    grouped: dict[str, list[Doubt]] = {}
    for doubt in doubts:
        # A policy of AWS may have thousands of actions, and mostly a request of the same one explains a doubt.
        if not any(map(doubt.is_about, chain(of_action.get(doubt.action.lower(), ()), shown))):
            grouped.setdefault(doubt.action.lower(), []).append(doubt)
    return grouped


def _with_doubts(shown: Delta | None, doubts: Sequence[Doubt], old: Role, new: Role) -> Delta:
    """Describe a loss by the old rules and by the new ones in their place, after what requests have `shown`."""
    rules = [doubt.rule for doubt in doubts]
    successors = [one for one in new.rules if one not in old.rules and any(map(one.overlaps, rules))]
    was = [shown and shown.old, _rules_in_words(rules)]
    now = [shown and shown.new, _rules_in_words(successors)]
    items = list(shown.items) if shown else []
    items += [f"was {_rules_in_words([one])}, is {_rules_in_words(successors) or 'gone'}" for one in rules]
    return Delta(doubts[0].action, _joined(was), _joined(now), is_loss=True, items=tuple(items))


def _rules_in_words(rules: Iterable[Rule]) -> str | None:
    return _joined(f"{'allowed' if rule.allows else 'denied'} on {rule}" for rule in rules)


def _joined(texts: Iterable[object]) -> str | None:
    return "; ".join(dict.fromkeys(str(text) for text in texts if text)) or None


def _first_address(block: str) -> str:
    return block.partition("/")[0]


def _last_address(block: str) -> str:
    with suppress(ValueError):  # it is masked
        return str(ip_network(block, strict=False)[-1])
    return _first_address(block)


def _requests(
    action: str, statements: Sequence[Json], address_in: Callable[[str], str] = _first_address
) -> list[AccessRequest]:
    resources = sorted({resource for one in statements for resource in _mentioned(one, "Resource")})
    contexts: list[Mapping[str, Sequence[str]]] = [{}]
    for statement in statements:
        contexts += [context for context in _contexts(statement, address_in) if context not in contexts]
    return [AccessRequest(action, resource, context) for resource in resources for context in contexts]


def _contexts(statement: Json, address_in: Callable[[str], str]) -> Iterator[dict[str, list[str]]]:
    """Yield a context for each value in a statement's conditions, with values that meet its other conditions."""
    wanted, usual = [], {}
    for operator, keys in statement.get("Condition", {}).items():
        for key, values in keys.items():
            for value in listed(values):
                example = address_in(value) if "IpAddress" in operator else value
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
        return listed(statement[element])
    return ["*", *listed(statement.get(f"Not{element}"))]


def _in_words(requests: Sequence[AccessRequest]) -> str | None:
    places: dict[str, str] = {}
    for one in requests:  # that without a context comes first
        conditions = " and ".join(f"{key} is {values[0]}" for key, values in one.context.items())
        places.setdefault(one.resource, f"{one.resource} if {conditions}" if conditions else one.resource)
    return f"allowed on {', '.join(places.values())}" if places else None
