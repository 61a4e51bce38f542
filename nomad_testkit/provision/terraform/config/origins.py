"""Trace an argument of a Terraform configuration back to the root variables and literals that can be its value.

Only values count: in ``var.arm ? var.a : var.b[var.region]`` these are `a` and the items of `b`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.hcl.syntax import expression, expression_tree, subtrees, unquoted
from nomad_testkit.provision.terraform.config.module_tree import Module

ANY = "*"
"""In a path, every item of a list or map."""
Path = tuple[str, ...]
_LONGEST_PATH = 8
_SAME = {
    *("coalesce", "try", "tostring", "tonumber", "trimspace", "chomp", "lower", "sensitive", "nonsensitive"),
    *("merge", "concat", "coalescelist", "compact", "distinct", "sort", "reverse", "tolist", "toset", "tomap"),
    *("values", "slice"),
}
"""Functions that return one of their arguments, or a collection of their items."""
_ITEM = ("lookup", "element", "one")
"""Functions that return an item of their first argument."""
_STEPS = ("get_attr_expr_term", "index_expr_term")


@dataclass(frozen=True, slots=True)
class Origin:
    """A root variable or a part of it, a literal, or neither: a value that only Terraform knows."""

    variable: str = ""
    path: Path = ()
    literal: str | None = None


UNKNOWN = Origin()


def origins(module: Module, value: Any, path: Path = (), *, owner: Mapping[str, Any] | None = None) -> list[Origin]:
    """List the origins of a value in a module, or of its part at `path`; `owner` is the body of the value's block."""
    return list(dict.fromkeys(Tracer(module, owner or {}).value(value, path)))


def parts(value: Any, path: Path) -> list[Any]:
    """List the parts of a plain value at a path.

    >>> parts({"a": {"ami": "x"}, "b": {}}, (ANY, "ami"))
    ['x']
    """
    if not path:
        return [value]
    if isinstance(value, dict):
        return [part for key, item in value.items() if path[0] in (ANY, key) for part in parts(item, path[1:])]
    return [part for item in value for part in parts(item, path[1:])] if isinstance(value, list) else []


@dataclass(frozen=True, slots=True)
class Tracer:
    """Follows the expressions of one module; `owner` is the body of their block."""

    module: Module
    owner: Mapping[str, Any]
    seen: set[tuple[Module, Path]] = field(default_factory=set)
    """The references that were followed already: they may form a cycle."""
    bound: Mapping[str, tuple[Tracer, Any]] = field(default_factory=dict)
    """The value variables of enclosing `for` expressions, each with its collection."""

    def value(self, value: Any, path: Path) -> Iterator[Origin]:
        """Yield the origins of a written value, or of its part at a path."""
        if isinstance(value, dict | list):
            items = {unquoted(key): item for key, item in value.items()} if isinstance(value, dict) else value
            for item in parts(items, path[:1]) if path else ():
                yield from self.value(item, path[1:])
        elif isinstance(value, str):
            try:
                tree = expression_tree(expression(value))
            except ValueError:
                yield UNKNOWN
            else:
                yield from self._node(tree, path)
        elif value is not None and not path:
            yield Origin(literal=str(value))

    @staticmethod
    def passes_on(function: str) -> bool:
        """Return whether the result of a function is one of its arguments, or made of their items."""
        return function in _SAME or function in _ITEM

    def _node(self, node: Any, path: Path) -> Iterator[Origin]:
        kind, below = node.data, subtrees(node)
        if kind in ("expr_term", "interpolation", "string_part") and below:
            yield from self._node(below[0], path)
        elif kind == "conditional":
            yield from (origin for branch in below[1:] for origin in self._node(branch, path))
        elif kind in _STEPS:
            yield from self._node(below[0], (key_of(below[1]), *path))
        elif kind.endswith("splat_expr_term") and path:
            yield from self._node(below[0], (ANY, *map(key_of, subtrees(below[1])), *path[1:]))
        elif kind == "identifier":
            yield from self._reference(str(node.children[0]), path)
        elif kind == "function_call":
            yield from self._call(str(below[0].children[0]), below[-1], path)
        elif kind in ("tuple", "object") and path:
            for item in below:
                key, value = subtrees(item) if kind == "object" else (None, item)
                if key is None or ANY in (path[0], key_of(key)) or key_of(key) == path[0]:
                    yield from self._node(value, path[1:])
        elif kind.startswith("for_") and path:
            *_, name, collection = subtrees(below[0])
            bound = {**self.bound, str(name.children[0]): (self, collection)}
            body = below[2 if kind == "for_object_expr" else 1]
            yield from type(self)(self.module, self.owner, self.seen, bound)._node(body, path[1:])
        elif (text := _text(node)) is not None:
            yield from [Origin(literal=text)] if text and not path else []
        elif kind == "string" and len(below) == 1:
            yield from self._node(below[0], path)
        elif kind != "literal_value":
            yield UNKNOWN

    def _call(self, function: str, node: Any, path: Path) -> Iterator[Origin]:
        arguments = subtrees(node) if node.data == "arguments" else []
        if function in _ITEM and arguments:
            key = _text(arguments[1]) if function == "lookup" and len(arguments) > 1 else None
            yield from self._node(arguments[0], (key or ANY, *path))
            yield from (origin for default in arguments[2:] for origin in self._node(default, path))
        elif function in _SAME:
            for argument in arguments[:1] if function == "slice" else arguments:
                expanded = argument is arguments[-1] and "..." in node.children
                yield from self._node(argument, (ANY, *path) if expanded else path)
        else:
            yield UNKNOWN

    def _reference(self, name: str, path: Path) -> Iterator[Origin]:
        module = self.module
        if len(path) > _LONGEST_PATH:
            yield UNKNOWN
        elif name in self.bound:
            scope, collection = self.bound[name]
            yield from scope._node(collection, (ANY, *path))
        elif name == "each" and path[:1] == ("value",):
            yield from type(self)(module, {}, self.seen).value(self.owner.get("for_each"), (ANY, *path[1:]))
        elif name not in ("var", "local", "module", "data") or not path:
            yield UNKNOWN
        elif (module, (name, *path)) not in self.seen:
            self.seen.add((module, (name, *path)))
            yield from type(self)(module, {}, self.seen)._named(name, path[0], path[1:])

    def _named(self, kind: str, name: str, path: Path) -> Iterator[Origin]:
        module = self.module
        if kind == "var" and module.parent is None:
            yield Origin(name, path)
        elif kind == "var" and module.parent is not None and name in module.call:
            yield from type(self)(module.parent, module.call, self.seen).value(module.call[name], path)
        elif kind == "var":
            yield from self.value(module.merged("variable", name).get("default"), path)
        elif kind == "local" and name in (values := module.merged("locals")):
            yield from self.value(values[name], path)
        elif kind == "module" and (child := module.children.get(name)) and path:
            path = path[1:] if {"count", "for_each"} & set(child.call) and len(path) > 1 else path
            yield from type(self)(child, {}, self.seen).value(child.merged("output", path[0]).get("value"), path[1:])
        elif kind == "data" and name == "aws_ami" and path[-1:] in (("id",), ("image_id",)):
            filters = [one.body for block in module.of_kind(kind, name, path[0]) for one in block.nested("filter")]
            by_id = [body.get("values") for body in filters if body.get("name") == '"image-id"']
            yield from [origin for values in by_id for origin in self.value(values, (ANY,))] if by_id else [UNKNOWN]
        elif kind == "data" and name in ("aws_vpc", "aws_subnet") and path[-1:] == ("id",):
            body = module.merged(kind, name, path[0])
            yield from type(self)(module, body, self.seen).value(body["id"], ()) if "id" in body else [UNKNOWN]
        else:
            yield UNKNOWN


def _text(node: Any) -> str | None:
    """Return the text of a literal string or whole number, or None for any other node."""
    below = subtrees(node)
    if node.data == "expr_term":
        return _text(below[0])
    if node.data == "string" and not any(map(subtrees, below)):
        return "".join(str(part.children[0]) for part in below)
    return str(node.children[0]) if node.data == "int_lit" else None


def key_of(node: Any) -> str:
    """Return the name in an attribute, index or object key; ANY if it is computed or a number."""
    inner = next(iter(subtrees(node)), None)
    if inner is not None and node.data == "object_elem_key" and inner.data == "expr_term" and "(" not in inner.children:
        inner = subtrees(inner)[0]
    if inner is None:
        return ANY
    text = str(inner.children[0]) if inner.data in ("identifier", "keyword") else _text(inner)
    return ANY if not text or text.isdigit() else text
