"""The variables that a configuration, a template or a job declares, and their values in the declared types."""

import json
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import Evaluator, UnknownError
from nomad_testkit.hcl.functions import FUNCTIONS
from nomad_testkit.hcl.syntax import expression, expression_tree, is_metadata, literal, subtrees, unquoted, word

_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?")


@dataclass(frozen=True, slots=True)
class Declaration:
    """One variable; all its blocks are merged, and later ones win."""

    name: str
    body: dict[str, Any] = field(repr=False)

    @property
    def type(self) -> str:
        """Its type, such as ``list(string)``; empty if it has none. JSON and Terraform before 0.12 quote it."""
        return unquoted(expression(self.body.get("type") or ""))

    @property
    def default(self) -> Any:
        """Its default as plain data."""
        return literal(self.body.get("default"))

    @property
    def required(self) -> bool:
        """Whether it has no default."""
        return "default" not in self.body

    @property
    def sensitive(self) -> bool:
        """Whether its value has to be hidden; in doubt it has."""
        return str(literal(self.body.get("sensitive"))).lower() not in ("none", "false")

    @property
    def description(self) -> str:
        """Its description in one line."""
        return " ".join(str(literal(self.body.get("description")) or "").split())

    @property
    def implied_type(self) -> str:
        """Its type for Packer and Nomad, where a variable without one has that of its default."""
        if self.type:
            return self.type
        kinds = {bool: "bool", int: "number", float: "number", list: "list(any)", dict: "map(any)"}
        return kinds.get(type(self.default), "string")


def declarations(blocks: Iterable[Block]) -> dict[str, Declaration]:
    """Return the variables of the blocks ``variable``, and of Packer's and Nomad's short form ``variables``."""
    bodies: dict[str, dict[str, Any]] = {}
    for block in blocks:
        if block.kind == "variable":
            bodies.setdefault(block.labels[0], {}).update(block.body)
        elif block.kind == "variables":
            bodies |= {name: {"default": value} for name, value in block.body.items() if not is_metadata(name)}
    return {name: Declaration(name, body) for name, body in bodies.items()}


def declared_in(file: Block) -> dict[str, Declaration]:
    """Return the variables of one file."""
    return declarations([*file.nested("variable", 1), *file.nested("variables")])


def names_in(text: str, kind: str) -> list[str]:
    """Search a file that cannot be parsed for the names of blocks with one label, such as ``variable``."""
    return re.findall(rf'^\s*{kind}\s+"?([\w-]+)', text, re.MULTILINE)


def converted(value: Any, type_: str, make_set: Callable[[list[Any]], Any] = FUNCTIONS["toset"]) -> Any:
    """Return a value in a type, with the defaults of optional attributes. Raise UnknownError.

    Like a value from the command line, a text stands for a number, a boolean or a collection that the type asks for.

    >>> converted([{"on": "true"}], "list(object({on = bool, size = optional(number, 3)}))")
    [{'on': True, 'size': 3}]
    """
    try:
        return _converted(value, expression_tree(type_), make_set) if type_ else value
    except AttributeError, LookupError, ValueError:
        raise UnknownError from None


def _converted(value: Any, node: Any, make_set: Callable[[list[Any]], Any]) -> Any:
    convert = partial(_converted, make_set=make_set)
    name, arguments = _constructor(node)
    if name == "optional":
        if value is None and arguments[1:]:
            value = Evaluator().compute(arguments[1])
        return convert(value, arguments[0])
    if value is None:
        return None
    if name in ("string", "number", "bool", "any"):
        return _primitive(value, name)
    if isinstance(value, str):
        value = Evaluator().compute(expression_tree(value))
    if name == "object" and isinstance(value, dict):
        pairs = map(subtrees, subtrees(subtrees(arguments[0])[0]))
        return {(key := Evaluator().key(label)): convert(value.get(key), type_) for label, type_ in pairs}
    if name == "map" and arguments and isinstance(value, dict):
        return {key: convert(item, arguments[0]) for key, item in value.items()}
    if name in ("list", "set") and arguments and isinstance(value, list):
        items = [convert(item, arguments[0]) for item in value]
        return make_set(items) if name == "set" else items
    return value


def _constructor(node: Any) -> tuple[str, list[Any]]:
    """Return the name of a type, and its arguments."""
    (term,) = subtrees(node)
    if term.data == "identifier":
        return word(term), []
    name, arguments = subtrees(term)
    return word(name), subtrees(arguments)


def _primitive(value: Any, type_: str) -> Any:
    if type_ == "string" and isinstance(value, bool | int | float):
        return json.dumps(value)
    if type_ == "bool" and value in ("true", "false", "1", "0"):
        return value in ("true", "1")
    if type_ == "number" and isinstance(value, str) and _NUMBER.fullmatch(value):
        return float(value) if "." in value else int(value)
    return value
