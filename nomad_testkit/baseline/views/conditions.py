"""Decide whether every request that meets some conditions of an IAM statement meets others too.

Conditions on different keys are independent, so each key is tried alone: without a value, and with values on both
sides of every limit that either statement has.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_network
from itertools import product
from typing import NamedTuple

from nomad_testkit.ec2.api.policies import meets_condition, parse_date

_OTHER = "\x01"
"""A character that no policy mentions."""
_MOST_WILDCARDS = 64


class Condition(NamedTuple):
    """One operator with one key."""

    operator: str
    key: str
    values: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.key} {self.operator} {' '.join(self.values)}"

    def is_met_by(self, values: Sequence[str] | None) -> bool:
        """Return whether a request meets it; `values` is None for a request without the key."""
        context = {} if values is None else {self.key: values}
        return meets_condition(self.operator, self.key, list(self.values), context)

    def alternatives(self) -> list[Condition]:
        """Split it into conditions of which a request has to meet one."""
        if "Not" in self.operator or self.operator.startswith("ForAllValues"):
            return [self]
        return [self._replace(values=(value,)) for value in self.values]


def implies(narrow: Collection[Condition], wide: Collection[Condition]) -> bool:
    """Return whether all requests that meet the `narrow` conditions meet the `wide` ones; False if that is unknown.

    >>> office, company = ([Condition("IpAddress", "aws:SourceIp", (f"10.0.0.0/{bits}",))] for bits in (24, 8))
    >>> implies(office, company), implies(company, office)
    (True, False)
    """
    for wanted in wide:
        if any(_is_alternative(one, wanted) for one in narrow):
            continue
        given = [one for one in narrow if one.key.lower() == wanted.key.lower()]
        if not all(map(_is_understood, [*given, wanted])):
            return False
        for values in _requests([*given, wanted]):
            if all(one.is_met_by(values) for one in given) and not wanted.is_met_by(values):
                return False
    return True


def filled(pattern: str) -> str:
    """Fill the wildcards of a pattern so that only a pattern that is at least as wide matches the result."""
    return pattern.replace("?", _OTHER).replace("*", _OTHER * _MOST_WILDCARDS)


def _is_alternative(one: Condition, whole: Condition) -> bool:
    return one == whole or one in whole.alternatives()


def _is_understood(condition: Condition) -> bool:
    """Return False for an unknown operator, and for a value that the evaluator cannot parse, as a masked address."""
    operator = condition.operator.rpartition(":")[2].replace("Not", "").removesuffix("IfExists")
    if operator == "Null":
        return True
    for value in condition.values:
        alone = Condition(operator, condition.key, (value,))
        if not any(alone.is_met_by([example]) for example in _around(operator, value)):
            return False
    return True


def _requests(conditions: Sequence[Condition]) -> Iterator[Sequence[str] | None]:
    """Yield the values of one key in each request that is worth trying."""
    examples = {example for one in conditions for value in one.values for example in _around(one.operator, value)}
    patterns = [value for one in conditions for value in one.values if "*" in value]
    # A value that two patterns both match, such as "ab" for "a*" and "*b".
    examples |= {filled(outer.replace("*", inner)) for outer, inner in product(patterns, repeat=2)}
    yield None
    yield [_OTHER]
    for example in examples:
        yield [example]
        yield [example, _OTHER]


def _around(operator: str, value: str) -> list[str]:
    """List values at the limits that one value of a condition sets, and just beyond them."""
    examples = [value, value.swapcase(), value.replace("*", ""), filled(value)]
    with suppress(ValueError):  # a value of another type
        if "IpAddress" in operator:
            block = ip_network(value, strict=False)
            first, last, count = int(block[0]), int(block[-1]), 2**block.max_prefixlen
            examples += [str(type(block[0])(number % count)) for number in (first - 1, first, last, last + 1)]
        elif "Numeric" in operator:
            examples += [str(float(value) + step) for step in (-0.001, 0.001)]
        elif "Date" in operator:
            examples += [str(parse_date(value).timestamp() + step) for step in (-1, 1)]
    return examples
