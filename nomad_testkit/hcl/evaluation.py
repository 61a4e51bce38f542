"""Compute expressions without the program that runs them: templates, operators, loops and common functions."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from nomad_testkit.hcl.functions import FUNCTIONS, OPERATORS, SetValue, as_bool, as_number, as_text
from nomad_testkit.hcl.functions import UnknownError as UnknownError
from nomad_testkit.hcl.syntax import (
    ParseError,
    expression_tree,
    heredoc,
    is_metadata,
    subtrees,
    template_parts,
    unquoted,
    word,
)

INVALID = (ArithmeticError, AttributeError, LookupError, TypeError, ValueError)
"""What Python raises where HCL reports an error, such as for a missing attribute; `try` catches these."""
_STEPS = ("get_attr_expr_term", "index_expr_term")


@dataclass(frozen=True, kw_only=True)
class Evaluator:
    """Knows no names but the bound ones. A language adds its own by overriding `named`, and functions by `apply`.

    >>> Evaluator(bound={"zones": ["a", "b"]}).template('in-${join("+", [for one in zones : upper(one)])}')
    'in-A+B'
    """

    bound: Mapping[str, Any] = field(default_factory=dict)
    """Names such as `each` and `count`, and the variables of enclosing `for` expressions."""

    def binding(self, **names: Any) -> Self:
        """Return the evaluator with more names."""
        return replace(self, bound={**self.bound, **names})

    def value(self, value: Any) -> Any:
        """Compute a value as it is written. Raise UnknownError, also if it is invalid or has a cycle."""
        try:
            return self._written(value)
        except (*INVALID, RecursionError):
            raise UnknownError from None

    def template(self, text: str) -> Any:
        """Compute a template; one that is a single interpolation keeps the type of its value. Raise as `value`."""
        parts = []
        for part, is_code in template_parts(text):
            if not is_code:
                parts.append(part.replace("$${", "${").replace("%%{", "%{"))
            elif part.startswith("${") and part.endswith("}"):
                parts.append(self.value(part))
            else:  # a directive
                raise UnknownError
        return parts[0] if len(parts) == 1 else self.joined(parts)

    def compute(self, node: Any) -> Any:
        """Compute a syntax tree. Raise UnknownError, and one of INVALID for an error in the expression."""
        kind, below = node.data, subtrees(node)
        if kind in ("expr_term", "interpolation", "string_part", "braces_index") and below:
            return self.compute(below[0])
        if kind in ("int_lit", "float_lit", "literal_value", "short_index"):
            return json.loads(node.children[-1])
        if kind == "string_part":
            return unquoted(f'"{word(node)}"')
        if kind == "string":
            parts = [self.compute(part) for part in below]
            return parts[0] if len(parts) == 1 else self.joined(parts)
        if kind.startswith("heredoc") and (text := heredoc(word(node))) is not None:
            return self.template(text)
        if kind == "tuple":
            return [self.compute(item) for item in below]
        if kind == "object":
            return self.mapping([(self.key(key), self.compute(item)) for key, item in map(subtrees, below)])
        if kind == "conditional":
            return self.choose(self.compute(below[0]), below[1], below[2])
        if kind in ("unary_op", "binary_op"):
            return self._operation(node, below)
        if kind == "function_call":
            return self._function(below)
        if kind in ("for_tuple_expr", "for_object_expr"):
            return self.loop(self.compute(subtrees(below[0])[-1]), node)
        if kind.endswith("splat_expr_term"):
            return self.splat(self.compute(below[0]), [self._step_key(step) for step in subtrees(below[1])])
        if kind in (*_STEPS, "identifier"):
            return self._path(node, [])
        raise UnknownError

    def key(self, node: Any) -> Any:
        """Compute the key of an object's item, where a bare name stands for itself."""
        (inner,) = subtrees(node)
        term = inner.children[0] if inner.data == "expr_term" else inner
        return word(term) if getattr(term, "data", "") in ("identifier", "keyword") else self.compute(inner)

    def named(self, name: str, steps: list[Any]) -> tuple[Any, list[Any]]:
        """Return what the beginning of a reference names, and the steps that remain."""
        raise UnknownError

    def step(self, value: Any, key: Any) -> Any:
        """Return an attribute or an item of a value."""
        if isinstance(value, list):
            return value[as_number(key)]
        if isinstance(value, dict):
            return value[as_text(key)]
        raise TypeError("expected a collection")

    def splat(self, value: Any, steps: list[Any]) -> Any:
        """Take some steps from each item of a list; any other value counts as a list of itself."""
        if value is None:
            return []
        return [self.follow(item, steps) for item in (value if isinstance(value, list) else [value])]

    def follow(self, value: Any, steps: list[Any]) -> Any:
        """Take some steps, one after the other."""
        for key in steps:
            value = self.step(value, key)
        return value

    def joined(self, parts: list[Any]) -> Any:
        """Return the text that the parts of a template make."""
        return "".join(map(as_text, parts))

    def mapping(self, pairs: list[tuple[Any, Any]]) -> Any:
        """Return the object with these keys and values."""
        return {as_text(key): value for key, value in pairs}

    def choose(self, condition: Any, if_true: Any, if_false: Any) -> Any:
        """Compute one of two syntax trees."""
        return self.compute(if_true if as_bool(condition) else if_false)

    def apply(self, function: str, arguments: list[Any]) -> Any:
        """Apply a function, or an operator by its sign."""
        if (known := FUNCTIONS.get(function) or OPERATORS.get(function)) is None:
            raise UnknownError
        return known(*arguments)

    def attempt(self, nodes: list[Any]) -> Any:
        """Compute the first of some syntax trees that is valid, as `try` does."""
        for node in nodes[:-1]:
            try:
                return self.compute(node)
            except INVALID:
                continue
        return self.compute(nodes[-1])

    def is_valid(self, node: Any) -> Any:
        """Return whether a syntax tree can be computed, as `can` does."""
        try:
            self.compute(node)
        except INVALID:
            return False
        return True

    def loop(self, items: Any, node: Any) -> Any:
        """Compute a `for` expression over a collection."""
        _, *body = subtrees(node)
        conditions = [subtrees(one)[0] for one in body if one.data == "for_cond"]
        every = [self.in_loop(node, key, item) for key, item in _keyed(items)]
        chosen = [scope for scope in every if all(scope.includes(scope.compute(one)) for one in conditions)]
        if node.data == "for_tuple_expr":
            return [scope.compute(body[0]) for scope in chosen]
        if "..." in node.children:  # it groups the values by their keys
            raise UnknownError
        return self.mapping([(scope.compute(body[0]), scope.compute(body[1])) for scope in chosen])

    def in_loop(self, node: Any, key: Any, item: Any) -> Self:
        """Return the evaluator for one item of a `for` expression."""
        *names, _ = subtrees(subtrees(node)[0])
        return self.binding(**dict(zip(map(word, names), (key, item)[-len(names) :], strict=True)))

    def includes(self, condition: Any) -> bool:
        """Return whether a `for` expression keeps an item with this value of its condition."""
        return as_bool(condition)

    def _written(self, value: Any) -> Any:
        if isinstance(value, list):
            return [self._written(item) for item in value]
        if isinstance(value, dict):
            keys = {key: self._written(key) if key[:1] in '"$' else key for key in value if not is_metadata(key)}
            return self.mapping([(computed, self._written(value[key])) for key, computed in keys.items()])
        if not isinstance(value, str):
            return value
        if value.startswith('"<<') and (text := heredoc(value[1:-1])) is not None:
            return self.template(text)
        try:
            tree = expression_tree(value[2:-1] if value.startswith("${") else value)
        except ParseError:  # python-hcl2 rejects some valid expressions, so `try` must not catch it
            raise UnknownError from None
        return self.compute(tree)

    def _operation(self, node: Any, below: list[Any]) -> Any:
        if node.data == "binary_op":
            sign, right = subtrees(below[1])
            return self.apply(word(sign), [self.compute(below[0]), self.compute(right)])
        operand = self.compute(below[0])
        return self.apply("!", [operand]) if word(node) == "!" else self.apply("-", [0, operand])

    def _function(self, below: list[Any]) -> Any:
        name = "::".join(word(node) for node in below if node.data == "identifier")
        nodes = subtrees(below[-1]) if below[-1].data == "arguments" else []
        if name == "try":
            return self.attempt(nodes)
        if name == "can":
            return self.is_valid(nodes[0])
        arguments = [self.compute(node) for node in nodes]
        if nodes and "..." in below[-1].children:
            arguments += self.expanded(arguments.pop())
        return self.apply(name, arguments)

    def expanded(self, value: Any) -> list[Any]:
        """Return the arguments that ``value...`` stands for."""
        return list(value)

    def _step_key(self, node: Any) -> Any:
        return word(subtrees(node)[0]) if node.data == "get_attr" else self.compute(node)

    def _path(self, node: Any, steps: list[Any]) -> Any:
        """Compute a term that is followed by attributes and indices."""
        below = subtrees(node)
        if node.data == "expr_term":
            return self._path(below[0], steps)
        if node.data in _STEPS:
            return self._path(below[0], [self._step_key(below[1]), *steps])
        if node.data != "identifier":
            return self.follow(self.compute(node), steps)
        if word(node) in self.bound:
            return self.follow(self.bound[word(node)], steps)
        return self.follow(*self.named(word(node), steps))


def _keyed(items: Any) -> list[tuple[Any, Any]]:
    """Return the keys and values of a collection, in the order of a `for` expression."""
    if isinstance(items, SetValue):
        return [(item, item) for item in items]
    return sorted(items.items()) if isinstance(items, dict) else list(enumerate(items))
