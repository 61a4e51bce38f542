"""Split a role's statements into single rules, and find those that another role is not proven to have.

Requests show that a permission is gone, but no set of requests shows that all are left. So a rule counts as kept only
if a rule of the other role covers it.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Any, NamedTuple

from nomad_testkit.baseline.views.conditions import Condition, filled, implies
from nomad_testkit.ec2.api.policies import AccessRequest, like, listed

_MOST_ALTERNATIVES = 256
"""A statement whose conditions have more combinations of values stays whole."""


class Names(NamedTuple):
    """The actions or resources of a rule: one pattern, or everything but some patterns."""

    pattern: str = "*"
    exceptions: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"all but {' '.join(self.exceptions)}" if self.exceptions else self.pattern

    def covers(self, other: Names) -> bool:
        """Return whether it has all names of another."""
        if not like(self.pattern, filled(other.pattern)):
            return False
        return not any(other.overlaps(Names(exception)) for exception in self.exceptions)

    def overlaps(self, other: Names) -> bool:
        """Return whether both may have a name in common."""
        if self._excludes(other.pattern) or other._excludes(self.pattern):
            return False
        return _have_common_match(self.pattern, other.pattern)

    def _excludes(self, pattern: str) -> bool:
        return any(like(exception, filled(pattern)) for exception in self.exceptions)


@dataclass(frozen=True)
class Rule:
    """The part of a statement that is about one action, one resource and one value of each condition."""

    allows: bool
    actions: Names
    """In lower case."""
    resources: Names
    conditions: tuple[Condition, ...] = ()
    action: str = field(default="*", compare=False)
    """As the statement spells it."""

    def __str__(self) -> str:
        conditions = " and ".join(map(str, self.conditions))
        return f"{self.resources} if {conditions}" if conditions else str(self.resources)

    def covers(self, other: Rule) -> bool:
        """Return whether it surely applies to every request to which another applies."""
        is_wider = self.actions.covers(other.actions) and self.resources.covers(other.resources)
        return is_wider and implies(other.conditions, self.conditions)

    def overlaps(self, other: Rule) -> bool:
        """Return whether both may apply to one request."""
        return self.actions.overlaps(other.actions) and self.resources.overlaps(other.resources)

    def is_about(self, request: AccessRequest) -> bool:
        """Return whether it may apply to a request, whatever its conditions."""
        return self.overlaps(Rule(True, Names(request.action.lower()), Names(request.resource)))


class Doubt(NamedTuple):
    """A rule that allowed something, and the rule that may now deny it; None if it is no longer allowed."""

    rule: Rule
    denial: Rule | None = None

    @property
    def action(self) -> str:
        """The narrower action of the two rules."""
        if self.denial and self.rule.actions.covers(self.denial.actions):
            return self.denial.action
        return self.rule.action

    def is_about(self, request: AccessRequest) -> bool:
        """Return whether both rules may apply to a request."""
        return self.rule.is_about(request) and (self.denial is None or self.denial.is_about(request))


_EVERYTHING = (Rule(True, Names(), Names()),)


class Role:
    """The rules of a role's policies, and of its permissions boundary."""

    def __init__(self, statements: Iterable[Mapping[str, Any]], boundary: Iterable[Mapping[str, Any]] | None) -> None:
        policies = _rules(statements)
        limits = _EVERYTHING if boundary is None else _rules(boundary)
        self.rules = dict.fromkeys([*policies, *limits])
        self._grants = dict.fromkeys(one for one in policies if one.allows)
        self._limits = dict.fromkeys(one for one in limits if one.allows)
        self._denials = dict.fromkeys(one for one in self.rules if not one.allows)

    def parts_left(self, request: AccessRequest) -> list[Rule]:
        """Return the rules that allow a request only under conditions, or only for some of its actions or resources."""
        whole = Rule(True, Names(request.action.lower()), Names(request.resource))
        sides = [[one for one in rules if one.overlaps(whole)] for rules in (self._grants, self._limits)]
        if not all(sides):
            return []
        return [one for rules in sides if not any(other.covers(whole) for other in rules) for one in rules]

    def not_proven_in(self, other: Role) -> Iterator[Doubt]:
        """Yield what this role may do, unless the other one surely may too."""
        denials = [one for one in other._denials if not _is_covered([one], self._denials)]
        for grant, limit in product(self._grants, self._limits):
            # The role may do what both of these allow.
            both = [grant, limit]
            if not grant.overlaps(limit) or _is_covered(both, self._denials):
                continue
            if not (_is_covered(both, other._grants) and _is_covered(both, other._limits)):
                yield Doubt(limit if grant.covers(limit) and not limit.covers(grant) else grant)
            yield from (Doubt(grant, one) for one in denials if one.overlaps(grant) and one.overlaps(limit))


def _is_covered(narrow: Sequence[Rule], wide: Mapping[Rule, None]) -> bool:
    return any(one in wide for one in narrow) or any(other.covers(one) for one in narrow for other in wide)


def _rules(statements: Iterable[Mapping[str, Any]]) -> Sequence[Rule]:
    rules = []
    for statement in statements:
        allows = statement["Effect"] == "Allow"
        parts = _names(statement, "Action"), _names(statement, "Resource"), _conditions(statement)
        for actions, resources, conditions in product(*parts):
            lowered = Names(actions.pattern.lower(), tuple(one.lower() for one in actions.exceptions))
            rules.append(Rule(allows, lowered, resources, conditions, actions.pattern))
    return rules


def _names(statement: Mapping[str, Any], element: str) -> list[Names]:
    if element in statement:
        return [Names(pattern) for pattern in listed(statement[element])]
    return [Names(exceptions=tuple(listed(statement.get(f"Not{element}"))))]


def _conditions(statement: Mapping[str, Any]) -> list[tuple[Condition, ...]]:
    """List the combinations of conditions of which a request has to meet one."""
    whole = sorted(
        Condition(operator, key, tuple(sorted(listed(values))))
        for operator, keys in statement.get("Condition", {}).items()
        for key, values in keys.items()
    )
    alternatives = [one.alternatives() for one in whole]
    if math.prod(map(len, alternatives)) > _MOST_ALTERNATIVES:
        return [tuple(whole)]
    return list(product(*alternatives))


def _have_common_match(one: str, other: str) -> bool:
    """Return whether some text may match two patterns.

    >>> _have_common_match("logs/*", "*/secret"), _have_common_match("logs/*", "data/*")
    (True, False)
    """
    if not _has_wildcard(one):
        return like(other, one)
    if not _has_wildcard(other):
        return like(one, other)
    # The texts before the first star have to agree, and so do those after the last. Stars take up all between.
    starts = one.partition("*")[0], other.partition("*")[0]
    ends = one.rpartition("*")[2][::-1], other.rpartition("*")[2][::-1]
    return all(a == b or "?" in (a, b) for texts in (starts, ends) for a, b in zip(*texts, strict=False))


def _has_wildcard(pattern: str) -> bool:
    return "*" in pattern or "?" in pattern
