"""Evaluate IAM policies as AWS does; moto's own evaluator ignores conditions and permissions boundaries.

https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_policies_evaluation-logic.html
"""

import ipaddress
import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum
from functools import lru_cache
from typing import Any

ANY = "*"
"""The resource of an action that does not support resource-level permissions."""
UNKNOWN = "(unknown)"
"""The resource of a call whose ARN the cloud cannot tell: every Allow covers it, but only a Deny for all resources."""


@dataclass(frozen=True, slots=True)
class AccessRequest:
    """An action on a resource; `context` has the values of the condition keys."""

    action: str
    """For example ``ec2:RunInstances``."""
    resource: str = ANY
    context: Mapping[str, Sequence[str]] = field(default_factory=dict)
    alias: str | None = None
    """Another ARN by which policies may name the resource."""
    policy: str | None = None
    """The resource's own policy, such as a bucket's."""


class Decision(Enum):
    """The outcome of an evaluation, named as in IAM's simulator."""

    ALLOWED = "allowed"
    EXPLICIT_DENY = "explicitDeny"
    IMPLICIT_DENY = "implicitDeny"


def evaluate(documents: Iterable[str], request: AccessRequest, principal: str | None = None) -> Decision:
    """Evaluate JSON policies together.

    For resource-based policies, such as a role's trust policy, `principal` is the caller.

    >>> evaluate(['{"Statement": {"Effect": "Allow", "Action": "ec2:Describe*", "Resource": "*"}}'],
    ...        AccessRequest("ec2:DescribeVpcs"))
    <Decision.ALLOWED: 'allowed'>
    """
    found = {
        statement["Effect"]
        for document in documents
        for statement in _statements(document)
        if _applies(statement, request, principal)
    }
    return (
        Decision.EXPLICIT_DENY if "Deny" in found else Decision.ALLOWED if "Allow" in found else Decision.IMPLICIT_DENY
    )


def evaluate_resource_policy(request: AccessRequest, callers: Sequence[str]) -> Decision:
    """Evaluate the policy of a request's resource for a caller in the same account, given by all of its ARNs.

    An Allow for the whole account only delegates to identity-based policies. A Deny is skipped if it depends on a
    condition key that the cloud does not supply, such as aws:SourceVpce.
    """
    try:
        statements = _statements(request.policy or "{}")
    except ValueError, AttributeError:  # moto stores any text
        return Decision.IMPLICIT_DENY
    decision = Decision.IMPLICIT_DENY
    for statement in statements:
        if not _covers(statement, request) or not any(_applies(statement, request, caller) for caller in callers):
            continue
        keys = [key for keys in statement.get("Condition", {}).values() for key in keys]
        if statement.get("Effect") == "Deny" and all(_values(key, request.context) is not None for key in keys):
            return Decision.EXPLICIT_DENY
        principals = statement["Principal"]
        named = ["*"] if principals == "*" else listed(principals.get("AWS"))
        if statement.get("Effect") == "Allow" and {"*", *callers} & {*named}:
            decision = Decision.ALLOWED
    return decision


def is_about(statement: Mapping[str, Any], action: str) -> bool:
    """Return whether a statement's Action or NotAction includes an action."""
    return _concerns(statement, "Action", action.lower(), None)


def missing_keys(documents: Iterable[str], request: AccessRequest) -> list[str]:
    """List the condition keys that policies use for an action and that the request's context lacks."""
    return sorted(
        {
            key
            for document in documents
            for statement in _statements(document)
            if is_about(statement, request.action)
            for keys in statement.get("Condition", {}).values()
            for key in keys
            if _values(key, request.context) is None
        }
    )


@lru_cache(256)
def _statements(document: str) -> tuple[dict[str, Any], ...]:
    return tuple(listed(json.loads(document or "{}").get("Statement")))


def listed(value: Any) -> list[Any]:
    """Return an element of a policy as a list."""
    if value is None:
        return []
    return value if isinstance(value, list) else [value]


def _applies(statement: Mapping[str, Any], request: AccessRequest, principal: str | None) -> bool:
    if principal is not None:
        if "NotPrincipal" in statement or not _names(statement.get("Principal"), principal):
            return False
    elif not _covers(statement, request):
        return False
    return is_about(statement, request.action) and all(
        meets_condition(operator, key, listed(values), request.context)
        for operator, keys in statement.get("Condition", {}).items()
        for key, values in keys.items()
    )


def _covers(statement: Mapping[str, Any], request: AccessRequest) -> bool:
    """Whether a statement's Resource or NotResource includes the resource of a request."""
    if request.resource == UNKNOWN:
        return statement["Effect"] == "Allow" or ANY in listed(statement.get("Resource"))
    names = filter(None, (request.resource, request.alias))
    matches = [_concerns(statement, "Resource", name, request.context) for name in names]
    return all(matches) if "NotResource" in statement else any(matches)


def _names(principals: Any, principal: str) -> bool:
    """Whether a Principal element includes a caller; an account includes all its users and roles."""
    if principals == "*":
        return True
    named = [name for kind in ("AWS", "Service") for name in listed((principals or {}).get(kind))]
    account = principal.split(":")[4] if principal.startswith("arn:") else None
    return any(name in ("*", principal, account) or (account and name.endswith(f"::{account}:root")) for name in named)


def _concerns(statement: Mapping[str, Any], element: str, value: str, context: Mapping[str, Any] | None) -> bool:
    """Whether a statement's element, such as Action or NotAction, matches a value."""
    negated = f"Not{element}" in statement
    patterns = listed(statement.get(f"Not{element}" if negated else element))
    # Actions are not case-sensitive.
    prepared = (pattern.lower() if context is None else _with_variables(pattern, context) for pattern in patterns)
    return any(like(pattern, value) for pattern in prepared) is not negated


def _with_variables(text: str, context: Mapping[str, Sequence[str]]) -> str:
    """Replace policy variables such as ${aws:username}; an unknown one matches nothing."""

    def value(found: re.Match[str]) -> str:
        name, _, default = found[1].partition(",")
        if name in ("*", "?", "$"):
            return name
        values = _values(name.strip(), context)
        return values[0] if values else default.strip().strip("'") or "\0"

    return re.sub(r"\$\{([^}]+)\}", value, text) if "${" in text else text


@lru_cache(4096)
def _pattern(pattern: str) -> re.Pattern[str]:
    return re.compile("".join({"*": ".*", "?": "."}.get(char) or re.escape(char) for char in pattern), re.DOTALL)


def like(pattern: str, value: str) -> bool:
    """Return whether a value matches a pattern with the wildcards ``*`` and ``?``."""
    return _pattern(pattern).fullmatch(value) is not None


def _values(key: str, context: Mapping[str, Sequence[str]]) -> Sequence[str] | None:
    """Return the values of a condition key, which is not case-sensitive."""
    found = context.get(key)
    if found is None:
        found = next((values for name, values in context.items() if name.lower() == key.lower()), None)
    return found


def meets_condition(operator: str, key: str, wanted: list[Any], context: Mapping[str, Sequence[str]]) -> bool:
    """Return whether the context of a request meets one condition; never if its operator is unknown."""
    qualifier, _, name = operator.rpartition(":")
    values = _values(key, context)
    expected = [_with_variables(_text(value), context) for value in wanted]
    if name == "Null":
        return (values is None) is (expected[0].lower() == "true")
    optional, name = name.endswith("IfExists"), name.removesuffix("IfExists")
    negated = "Not" in name
    compare = _OPERATORS.get(name.replace("Not", "", 1))
    if compare is None:
        return False  # a statement with an unknown operator has no effect
    if values is None:
        return optional or qualifier == "ForAllValues" or (negated and qualifier != "ForAnyValue")

    def holds(value: str) -> bool:
        return any(_compared(compare, one, value) for one in expected) is not negated

    return (all if qualifier == "ForAllValues" else any)(map(holds, values))


def _text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _compared(compare: Callable[[str, str], bool], expected: str, value: str) -> bool:
    try:
        return compare(expected, value)
    except ValueError:  # not a number, a date or an address
        return False


def _arn_like(expected: str, value: str) -> bool:
    """Match two ARNs part by part, as `ArnLike` does."""
    parts = list(zip(expected.split(":", 5), value.split(":", 5), strict=False))
    return len(parts) == 6 and all(like(*part) for part in parts)


def parse_date(text: str) -> datetime:
    """Parse the value of a condition on dates. Raise ValueError."""
    if re.fullmatch(r"\d+(\.\d+)?", text):
        return datetime.fromtimestamp(float(text), UTC)
    date = datetime.fromisoformat(text)
    return date if date.tzinfo else date.replace(tzinfo=UTC)


_ORDERS: Mapping[str, Callable[[Any, Any], bool]] = {
    "Equals": lambda expected, value: value == expected,
    "LessThan": lambda expected, value: value < expected,
    "LessThanEquals": lambda expected, value: value <= expected,
    "GreaterThan": lambda expected, value: value > expected,
    "GreaterThanEquals": lambda expected, value: value >= expected,
}


def _ordered(name: str, read: Callable[[str], Any]) -> dict[str, Callable[[str, str], bool]]:
    return {
        f"{name}{order}": lambda expected, value, compare=compare: compare(read(expected), read(value))  # type: ignore[misc]
        for order, compare in _ORDERS.items()
    }


_OPERATORS: Mapping[str, Callable[[str, str], bool]] = {
    "StringEquals": lambda expected, value: expected == value,
    "StringEqualsIgnoreCase": lambda expected, value: expected.lower() == value.lower(),
    "StringLike": like,
    "ArnEquals": _arn_like,
    "ArnLike": _arn_like,
    "Bool": lambda expected, value: expected.lower() == value.lower(),
    "BinaryEquals": lambda expected, value: expected == value,
    "IpAddress": lambda expected, value: ipaddress.ip_address(value) in ipaddress.ip_network(expected, strict=False),
    **_ordered("Numeric", float),
    **_ordered("Date", parse_date),
}
"""https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_policies_elements_condition_operators.html; an operator
with Not is the opposite of the one without."""
