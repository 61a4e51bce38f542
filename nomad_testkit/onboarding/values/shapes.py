"""The shape of a variable's value, from its type or else from how it is used."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.hcl.evaluation import Evaluator
from nomad_testkit.hcl.syntax import expression_tree, subtrees, word
from nomad_testkit.provision.terraform.config.flows import KEY
from nomad_testkit.provision.terraform.config.origins import ANY, Path


@dataclass(frozen=True)
class Shape:
    """A type; an object has only its required attributes."""

    kind: str = "any"
    """``string``, ``number``, ``bool``, ``any``, ``list``, ``map``, ``object`` or ``tuple``."""
    parts: Mapping[str, Shape] = field(default_factory=dict)
    """The items of a list or map are at ANY."""

    @classmethod
    def of(cls, type_: str) -> Shape:
        """Parse a type; one that cannot be parsed is `any`."""
        with suppress(ValueError, IndexError):
            return _parsed(expression_tree(type_ or "any")) or cls()
        return cls()

    def as_used(self, paths: Sequence[Path]) -> Shape:
        """Return the shape that `any` needs to have parts at some paths."""
        steps = list(dict.fromkeys(path[0] for path in paths if path))
        if self.kind != "any" or not steps:
            return self
        if KEY in steps:
            return Shape("map", {ANY: Shape()})
        if steps == [ANY]:
            return Shape("list", {ANY: Shape()})
        return Shape("object", {name: Shape() for name in sorted(steps) if name != ANY})


def _parsed(node: Any) -> Shape | None:
    """Return None for an optional attribute."""
    below = subtrees(node)
    if node.data == "expr_term":
        return _parsed(below[0])
    if node.data == "tuple":
        return Shape("tuple", {str(number): _parsed(item) or Shape() for number, item in enumerate(below)})
    if node.data == "object":
        shapes = {Evaluator().key(key): _parsed(item) for key, item in map(subtrees, below)}
        return Shape("object", {name: shape for name, shape in shapes.items() if shape})
    name = word(below[0]) if node.data == "function_call" else word(node)
    inner = _parsed(subtrees(below[-1])[0]) if node.data == "function_call" else Shape()
    if name in ("list", "set", "map"):
        return Shape("map" if name == "map" else "list", {ANY: inner or Shape()})
    if name == "optional":
        return None
    return inner if name in ("object", "tuple") else Shape(name if name in ("string", "number", "bool") else "any")
