"""Compute the arguments of a configuration's blocks without Terraform, as far as they are known before a plan.

This covers what names are made of: templates, variables, locals, modules, `count`, `for_each` and common functions.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.files.hcl import expression_tree, unquoted
from nomad_testkit.provision.terraform.config.module_tree import Block, Module

_MOST_INSTANCES = 50


class UnknownError(Exception):
    """Only Terraform can compute a value."""


class ComputedError(UnknownError):
    """A value comes from the cloud: it is an attribute of `source`, or the output of a module that is not installed."""

    def __init__(self, source: Instance | None = None) -> None:
        self.source = source


@dataclass(frozen=True)
class Inputs:
    """What a whole configuration is evaluated with."""

    variables: Mapping[str, Any] = field(repr=False)
    """The root variables that are known."""
    facts: Mapping[str, Mapping[str, Any]]
    """The attributes of data sources, by type, that are the same everywhere, such as the region."""
    used: set[str] = field(default_factory=set)
    """Gets the name of each root variable that is read."""


@dataclass(frozen=True)
class Instance:
    """One instance of a resource, a data source or a module call."""

    scope: Scope
    block: Block
    index: str = ""
    """Such as ``[0]``; empty without `count` and `for_each`, and if they are unknown."""

    @property
    def address(self) -> str:
        """Its address, with the indices of its modules, but without its own."""
        return self.scope.prefix + self.block.address

    def get(self, argument: str) -> Any:
        """Return the value of an argument; None if it is not set. Raise UnknownError."""
        return self.scope.value(self.block.body.get(argument))

    def attribute(self, name: str) -> Any:
        """Return what a reference to it yields. Raise UnknownError."""
        if self.block.kind == "module":
            if (scope := self.called()) is None:
                raise ComputedError
            return scope.value(scope.module.merged("output", name)["value"])
        if self.block.kind == "data" and name in (facts := self.scope.inputs.facts.get(self.block.labels[0], {})):
            return facts[name]
        if name not in self.block.body:
            raise ComputedError(self)
        return self.get(name)

    def called(self) -> Scope | None:
        """Return the scope in the module that it calls; None if that is not installed."""
        child = self.scope.module.children.get(self.block.labels[0])
        return None if child is None else Scope(child, self.scope.inputs, self)


@dataclass(frozen=True)
class Scope:
    """The names that an expression in one instance of a module can use."""

    module: Module
    inputs: Inputs
    call: Instance | None = None
    bound: Mapping[str, Any] = field(default_factory=dict)
    """`each`, `count`, and the variables of enclosing `for` expressions."""

    @property
    def prefix(self) -> str:
        """Of the addresses in it, such as ``module.pool["gpu"].``."""
        return f"{self.call.address}{self.call.index}." if self.call else ""

    def walk(self) -> Iterator[Instance]:
        """Yield every instance of the resources and data sources in this module and below it."""
        for kind, labels in dict.fromkeys((block.kind, block.labels) for block in self.module.blocks):
            for instance in self.instances(kind, *labels) if kind in ("resource", "data", "module") else ():
                if kind != "module":
                    yield instance
                elif (scope := instance.called()) is not None:
                    yield from scope.walk()

    def instances(self, kind: str, *labels: str) -> list[Instance]:
        """List the instances of a block; one stands for all if their number is unknown."""
        block, plain = Block(kind, labels, self.module.merged(kind, *labels)), replace(self, bound={})
        try:
            if "count" in block.body:
                numbers = range(min(int(plain.value(block.body["count"])), _MOST_INSTANCES))
                return [Instance(plain.binding(count={"index": one}), block, f"[{one}]") for one in numbers]
            if "for_each" in block.body:
                items = plain.value(block.body["for_each"])
                pairs = items.items() if isinstance(items, dict) else zip(items, items, strict=True)
                return [
                    Instance(plain.binding(each={"key": key, "value": item}), block, f"[{json.dumps(key)}]")
                    for key, item in pairs
                ]
        except (UnknownError, TypeError, ValueError):
            pass
        return [Instance(plain, block)]

    def binding(self, **names: Any) -> Scope:
        """Return the scope with more names."""
        return replace(self, bound={**self.bound, **names})

    def value(self, value: Any) -> Any:
        """Compute a value as python-hcl2 has read it. Raise UnknownError."""
        try:
            if isinstance(value, list):
                return [self.value(item) for item in value]
            if isinstance(value, dict):
                keys = (key for key in value if not key.startswith("__"))
                return {self.value(key) if key[:1] in '"$' else key: self.value(value[key]) for key in keys}
            if isinstance(value, str):
                return self._node(expression_tree(value[2:-1] if value.startswith("${") else value))
        # The configuration may be invalid, or have a cycle: Terraform says so.
        except (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError):
            raise UnknownError from None
        return value

    def _node(self, node: Any) -> Any:
        kind, below = node.data, _below(node)
        if kind in ("expr_term", "interpolation", "string_part") and below:
            return self._node(below[0])
        if kind == "string":
            parts = [self._node(part) for part in below]
            return parts[0] if len(parts) == 1 else "".join(map(_text, parts))
        if kind == "string_part":
            return unquoted(f'"{node.children[0]}"')
        if kind in ("int_lit", "float_lit", "literal_value", "short_index"):
            return json.loads(node.children[-1])
        if kind == "conditional":
            return self._node(below[1] if self._node(below[0]) in (True, "true") else below[2])
        if kind == "unary_op":
            return not self._node(below[0]) if node.children[0] == "!" else -self._node(below[0])
        if kind == "binary_op":
            sign, right = _below(below[1])
            return _OPERATORS[str(sign.children[0])](self._node(below[0]), self._node(right))
        if kind == "tuple":
            return [self._node(item) for item in below]
        if kind == "object":
            return {self._key(_below(key)[0]): self._node(item) for key, item in map(_below, below)}
        if kind == "function_call":
            return self._call(_word(below[0]), _below(below[1]) if len(below) > 1 else [])
        if kind in ("for_tuple_expr", "for_object_expr"):
            return self._for(kind, below)
        return self._path(node, [])

    def _key(self, node: Any) -> Any:
        inner = node.children[0] if node.data == "expr_term" else node
        return _word(inner) if getattr(inner, "data", "") in ("identifier", "keyword") else self._node(node)

    def _call(self, function: str, arguments: list[Any]) -> Any:
        if function == "try" and len(arguments) > 1:
            try:
                return self._node(arguments[0])
            except (LookupError, TypeError):
                return self._call(function, arguments[1:])
        if function not in _FUNCTIONS:
            raise UnknownError
        return _FUNCTIONS[function](*map(self._node, arguments))

    def _for(self, kind: str, below: list[Any]) -> Any:
        *names, source = _below(below[0])
        items, conditions = self._node(source), [_below(one)[0] for one in below if one.data == "for_cond"]
        pairs = items.items() if isinstance(items, dict) else enumerate(items)
        every = (self.binding(**dict(zip(map(_word, names), pair[-len(names) :], strict=True))) for pair in pairs)
        scopes = [scope for scope in every if all(map(scope._node, conditions))]
        if kind == "for_tuple_expr":
            return [scope._node(below[1]) for scope in scopes]
        return {scope._node(below[1]): scope._node(below[2]) for scope in scopes}

    def _path(self, node: Any, steps: list[Any]) -> Any:
        """Compute a term that is followed by attributes and indices."""
        below = _below(node)
        if node.data == "expr_term":
            return self._path(below[0], steps)
        if node.data == "get_attr_expr_term":
            return self._path(below[0], [_word(_below(below[1])[0]), *steps])
        if node.data == "index_expr_term":
            return self._path(below[0], [self._node(next(iter(_below(below[1])), below[1])), *steps])
        if node.data == "identifier":
            value, steps = self._named(_word(node), steps)
        elif steps:
            value = self._node(node)
        else:  # a splat, a heredoc or a directive
            raise ComputedError if node.data.endswith("splat_expr_term") else UnknownError
        for step in steps:
            value = value.attribute(step) if isinstance(value, Instance) else value[step]
        return value

    def _named(self, name: str, steps: list[Any]) -> tuple[Any, list[Any]]:
        """Return what the beginning of a reference names, and its other steps."""
        if name in self.bound:
            return self.bound[name], steps
        if name == "terraform":
            return {"workspace": "default"}, steps
        if name == "var":
            return self._variable(steps[0]), steps[1:]
        if name == "local":
            return replace(self, bound={}).value(self.module.merged("locals")[steps[0]]), steps[1:]
        path = [name, *steps] if name in ("data", "module") else ["resource", name, *steps]
        length = 2 if name == "module" else 3
        if not self.module.of_kind(*path[:length]):
            raise UnknownError
        instances, rest = self.instances(*path[:length]), path[length:]
        if instances and not {"count", "for_each"} & set(instances[0].block.body):
            return instances[0], rest
        by_key = {json.loads(one.index)[0]: one for one in instances if one.index}
        if len(by_key) < len(instances):
            raise ComputedError
        return by_key, rest

    def _variable(self, name: str) -> Any:
        if self.call is None:
            self.inputs.used.add(name)
            return self.inputs.variables[name]
        if name in self.call.block.body:
            return self.call.get(name)
        return self.value(self.module.merged("variable", name)["default"])


def _below(node: Any) -> list[Any]:
    return [child for child in node.children if getattr(child, "data", "new_line_or_comment") != "new_line_or_comment"]


def _word(node: Any) -> str:
    return str(node.children[0])


def _text(value: Any) -> str:
    if not isinstance(value, str | int | float):
        raise UnknownError
    return value if isinstance(value, str) else json.dumps(value)


def _format(pattern: str, *values: Any) -> str:
    return str(pattern.replace("%v", "%s") % values)


def _replace(text: str, old: str, new: str) -> str:
    if re.fullmatch("/.+/", old):  # a pattern in Go's syntax
        raise UnknownError
    return text.replace(old, new)


_OPERATORS: Mapping[str, Callable[[Any, Any], Any]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
    "<=": operator.le,
    ">=": operator.ge,
    "&&": operator.and_,
    "||": operator.or_,
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "%": operator.mod,
}
_FUNCTIONS: Mapping[str, Callable[..., Any]] = {
    **dict.fromkeys(("try", "tolist", "tomap"), lambda value: value),
    **dict.fromkeys(("toset", "distinct"), lambda items: list(dict.fromkeys(items))),
    "coalesce": lambda *values: [value for value in values if value not in (None, "")][0],  # noqa: RUF015 - IndexError
    "compact": lambda items: [item for item in items if item],
    "concat": lambda *lists: [item for items in lists for item in items],
    "contains": operator.contains,
    "element": lambda items, number: items[number % len(items)],
    "format": _format,
    "join": lambda between, items: between.join(map(_text, items)),
    "keys": sorted,
    "length": len,
    "lookup": lambda items, key, *default: items.get(key, *default),
    "lower": str.lower,
    "merge": lambda *maps: {key: item for items in maps for key, item in (items or {}).items()},
    "replace": _replace,
    "split": lambda between, text: text.split(between),
    "substr": lambda text, start, length: text[start:] if length < 0 else text[start:][:length],
    "tostring": _text,
    "trimprefix": str.removeprefix,
    "trimspace": str.strip,
    "trimsuffix": str.removesuffix,
    "upper": str.upper,
    "values": lambda items: [items[key] for key in sorted(items)],
}
