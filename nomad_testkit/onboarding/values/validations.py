"""Test a value against the `validation` blocks of its variable, and find values that they suggest."""

import importlib
import ipaddress
import math
import re
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import INVALID, Evaluator, UnknownError
from nomad_testkit.hcl.functions import as_bool, as_number, as_text
from nomad_testkit.hcl.syntax import expression, expression_tree, subtrees, word
from nomad_testkit.hcl.variables import Declaration
from nomad_testkit.onboarding.repository.environments import environment_of
from nomad_testkit.provision.terraform.config.evaluation import Scope

_POSIX_CLASSES = {"[:alnum:]": "a-zA-Z0-9", "[:alpha:]": "a-zA-Z", "[:digit:]": "0-9", "[:lower:]": "a-z"}
_CHARACTERS = "a1A0nbcdefghijklmopqrstuvwxyz23456789BCDEFGHIJKLMNOPQRSTUVWXYZ-_./:@ "


def _pattern(text: str) -> re.Pattern[str]:
    for name, characters in _POSIX_CLASSES.items():
        text = text.replace(name, characters)
    try:
        with warnings.catch_warnings(action="ignore"):
            return re.compile(text.replace(r"\z", r"\Z"))
    except re.error:  # Go has syntax that Python does not
        raise UnknownError from None


def _regex(pattern: str, text: Any) -> str:
    if not (found := _pattern(pattern).search(as_text(text))):
        raise ValueError("no match")
    return found[0]


def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    if "/" not in text:
        raise ValueError("no prefix")
    return ipaddress.ip_network(text, strict=False)


_FUNCTIONS: Mapping[str, Callable[..., Any]] = {
    "/": lambda left, right: as_number(left) / as_number(right),
    "alltrue": lambda items: all(map(as_bool, items)),
    "anytrue": lambda items: any(map(as_bool, items)),
    "ceil": lambda number: math.ceil(as_number(number)),
    "cidrhost": lambda text, number: str(_network(text)[as_number(number)]),
    "cidrnetmask": lambda text: str(_network(text).netmask),
    "cidrsubnet": lambda text, bits, _: str(next(iter(_network(text).subnets(as_number(bits))))),
    "endswith": str.endswith,
    "floor": lambda number: math.floor(as_number(number)),
    "index": lambda items, item: items.index(item),
    "regex": _regex,
    "regexall": lambda pattern, text: _pattern(pattern).findall(as_text(text)),
    "startswith": str.startswith,
    "strcontains": lambda text, part: part in text,
    "tonumber": as_number,
}
"""Those that conditions commonly use, besides the ones that names and counts are made of."""


@dataclass(frozen=True, kw_only=True)
class _Conditions(Evaluator):
    scope: Scope
    tried: Mapping[str, Any] = field(default_factory=dict, repr=False)

    def named(self, name: str, steps: list[Any]) -> tuple[Any, list[Any]]:
        if name not in ("var", "local"):
            raise UnknownError
        if name == "var" and steps[0] in self.tried:
            return self.tried[steps[0]], steps[1:]
        return self.scope.value(f"${{{name}.{steps[0]}}}"), steps[1:]

    def apply(self, function: str, arguments: list[Any]) -> Any:
        return _FUNCTIONS[function](*arguments) if function in _FUNCTIONS else super().apply(function, arguments)


class Validations:
    """The conditions of one variable, which may refer to the variables and locals of `scope`."""

    def __init__(self, declared: Declaration, scope: Scope) -> None:
        self._name, self._scope = declared.name, scope
        self.source = str(declared.body.get("validation", ""))
        self._trees = []
        for block in Block("variable", (), declared.body).nested("validation"):
            with suppress(ValueError):
                self._trees.append(expression_tree(expression(block.body.get("condition"))))

    def accept(self, value: Any) -> bool:
        """Return whether no condition is false or invalid. A plan judges those that cannot be computed here."""
        evaluator = _Conditions(scope=self._scope, tried={self._name: value})
        for tree in self._trees:
            try:
                if not as_bool(evaluator.compute(tree)):
                    return False
            except UnknownError:
                continue
            except INVALID:
                return False
        return True

    def suggestions(self, usual: Sequence[Any]) -> list[Any]:
        """List what the conditions mention: the items of their lists, their limits, and samples of their patterns."""
        texts: list[str] = []
        numbers: list[int] = []
        evaluator = _Conditions(scope=self._scope)
        for node in (node for tree in self._trees for node in tree.iter_subtrees_topdown()):
            with suppress(UnknownError, *INVALID):
                if node.data == "function_call":
                    texts += _of_call(word(subtrees(node)[0]), subtrees(subtrees(node)[-1]), evaluator, usual)
                elif node.data in ("string", "int_lit", "get_attr_expr_term"):
                    value = evaluator.compute(node)
                    for item in value if isinstance(value, list | dict) else [value]:
                        (texts if isinstance(item, str) else numbers).append(item)
        limits = sorted({near for number in numbers for near in (number - 1, number, number + 1) if near > 0})
        fitted = [
            text[:length].ljust(length, "a")
            for text in usual[:1]
            if isinstance(text, str)
            for length in limits
            if isinstance(length, int) and length < 100
        ]
        texts.sort(key=lambda text: environment_of([text]))
        return [*limits, *texts, *fitted]


def _of_call(function: str, arguments: list[Any], evaluator: Evaluator, usual: Sequence[Any]) -> Iterator[str]:
    texts = [one for one in usual if isinstance(one, str)][:1]
    if function in ("regex", "regexall"):
        # Python has no public parser of patterns.
        parsed = importlib.import_module("re._parser").parse(_pattern(evaluator.compute(arguments[0])).pattern)
        for sample in dict.fromkeys(_sample(parsed, branch) for branch in range(4)):
            yield from (sample + "small", sample) if sample.endswith(".") else (sample,)
    elif function == "startswith":
        start = evaluator.compute(arguments[1])
        yield from [start + "small"] if start.endswith(".") else (start + text for text in texts)
    elif function == "endswith":
        yield from (text + evaluator.compute(arguments[1]) for text in texts)


def _sample(parsed: Any, branch: int) -> str:
    """Return a short text that a parsed pattern matches, with one of the alternatives of each choice."""
    parts = []
    for code, argument in parsed:
        if code.name in ("LITERAL", "NOT_LITERAL", "ANY", "IN"):
            parts.append(chr(argument) if code.name == "LITERAL" else _character(code.name, argument))
        elif code.name == "BRANCH":
            parts.append(_sample(argument[1][branch % len(argument[1])], branch))
        elif code.name == "SUBPATTERN":
            parts.append(_sample(argument[-1], branch))
        elif code.name.endswith("_REPEAT"):
            parts.append(_sample(argument[2], branch) * min(argument[0], 256))
    return "".join(parts)


def _character(kind: str, items: Any) -> str:
    if kind != "IN":
        return "a"

    def has(character: str, name: str, argument: Any) -> bool:
        if name == "CATEGORY":
            return character.isdigit() if argument.name == "CATEGORY_DIGIT" else character.isalnum()
        least, most = argument if name == "RANGE" else (argument, argument)
        return name != "NEGATE" and least <= ord(character) <= most

    is_negated = items[0][0].name == "NEGATE"
    fitting = (one for one in _CHARACTERS if any(has(one, code.name, item) for code, item in items) != is_negated)
    return next(fitting, "a")
