"""Trace each root variable forward, to the arguments and functions that its value reaches."""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.nested import templates_in
from nomad_testkit.hcl.syntax import (
    expression_tree,
    heredoc,
    is_metadata,
    subtrees,
    template_parts,
    unquoted,
    word,
)
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.origins import ANY, Origin, Path, Tracer, key_of

_OF_TERRAFORM = ("source", "version", "providers", "provider", "depends_on", "lifecycle", "iterator")
_LABEL = re.compile(r"""([A-Za-z][\w-]*)["']?(?:\s*[=:]\s*|\s+)["']?\Z""")
_REFERENCES = re.compile(r"\b(?:var|local)\.[\w-]+(?:\.[A-Za-z_][\w-]*)*")
_VERB = re.compile(r"%[-0-9]*[sdvq]")
_LONGEST_PATH = 8
KEY = "#key"
"""In a path, the keys of a map."""
NUMBER, CONDITION = "number()", "condition()"
"""The sinks of operators, which tell only the type."""


class Share(IntEnum):
    """How much of an argument a variable is."""

    WHOLE = 0
    IN_TEXT = 1
    COMPUTED = 2


@dataclass(frozen=True, slots=True)
class Trace(Origin):
    """An origin, with what happens to its value on the way."""

    share: Share = Share.WHOLE
    names: tuple[str, ...] = ()
    """What it is called on the way, by modules, locals, the keys of objects, and the text before it."""
    after: str = ""
    """The literal text that follows it."""


@dataclass(frozen=True)
class Flow:
    """One place that a variable, or a part of it, reaches."""

    trace: Trace
    sink: str
    """Such as ``aws_security_group.ingress.cidr_blocks``, ``cidrsubnet()`` or, for the key of a lookup, ``[]``."""
    module: Module = field(repr=False)
    block: Block = field(repr=False)
    collection: Any = field(default=None, repr=False)
    """The syntax tree of what the variable is a key of."""

    @property
    def place(self) -> str:
        """The argument or function, with the address of its block."""
        address = self.module.prefix + self.block.address
        return f"{self.sink} in {address}" if self.sink[-1] in ")]" else f"{address}.{self.sink.partition('.')[2]}"


def flows_in(root: Module, lists: re.Pattern[str]) -> list[Flow]:
    """List the flows of all root variables; `lists` matches the sinks that take a list."""
    found: list[Flow] = []
    for module in root.walk():
        for block in module.blocks:
            if block.kind not in ("variable", "terraform", "packer"):
                found += _of_body(module, block, block.body, _sink_of(module, block), block.body, lists)
    return found


def _sink_of(module: Module, block: Block) -> str:
    """Return what begins the sinks of a block; empty if it only passes values on."""
    if block.kind in ("locals", "output") or (block.kind == "module" and block.labels[0] in module.children):
        return ""
    return block.labels[0] if block.kind in ("resource", "data", "source") else block.kind


def _of_body(
    module: Module, block: Block, body: Mapping[str, Any], sink: str, owner: Mapping[str, Any], lists: re.Pattern[str]
) -> Iterator[Flow]:
    inside = Block(block.kind, block.labels, body)
    for dynamic in inside.nested("dynamic", 1):
        iterator = str(dynamic.body.get("iterator") or dynamic.labels[0]).strip('"${}')
        iterating = {**owner, f"dynamic {iterator}": dynamic.body.get("for_each")}
        for content in dynamic.nested("content"):
            yield from _of_body(module, block, content.body, f"{sink}.{dynamic.labels[0]}", iterating, lists)
    for written, value in body.items():
        name = unquoted(written)
        if is_metadata(name) or name == "dynamic" or (body is block.body and name in _OF_TERRAFORM):
            continue
        here = f"{sink}.{name}" if sink or name in ("count", "for_each") else ""
        items = value if isinstance(value, list) else [value]
        if here and items and all(isinstance(item, dict) for item in items):
            yield from (flow for item in items for flow in _of_body(module, block, item, here, owner, lists))
            continue
        if here:
            path = (ANY,) if lists.search(here) or name == "for_each" else ()
            yield from _flows(_Tracer(module, owner).value(value, path), here, module, block)
        for tree in _trees(value):
            yield from _of_expression(tree, module, block, owner)


def _of_expression(tree: Any, module: Module, block: Block, owner: Mapping[str, Any]) -> Iterator[Flow]:
    """Yield the flows into operators, the first argument of a function, and the key of a lookup."""
    for node in tree.iter_subtrees():
        below, tracer = subtrees(node), _Tracer(module, owner)
        if node.data == "index_expr_term" and (key := subtrees(below[1])):
            yield from _flows(tracer.node(key[0]), "[]", module, block, below[0])
        elif node.data == "conditional" or (node.data == "unary_op" and word(node) == "!"):
            yield from _flows(tracer.node(below[0]), CONDITION, module, block)
        elif node.data == "binary_op" and (sign := word(subtrees(below[1])[0])) not in ("==", "!="):
            for operand in (below[0], subtrees(below[1])[1]):
                yield from _flows(tracer.node(operand), CONDITION if sign in ("&&", "||") else NUMBER, module, block)
        elif node.data == "function_call" and below[-1].data == "arguments":
            first, *others = subtrees(below[-1])
            if word(below[0]) == "lookup" and others:
                yield from _flows(tracer.node(others[0]), "[]", module, block, first)
            elif word(below[0]) in ("range", "tonumber", "ceil", "floor"):
                yield from _flows(tracer.node(first), NUMBER, module, block)
            elif re.match(r"cidr|file|templatefile|\w+decode$", word(below[0])):
                yield from _flows(tracer.node(first), f"{word(below[0])}()", module, block)
            if word(below[0]) == "cidrsubnet" and others:
                yield from _flows(tracer.node(others[0]), "newbits()", module, block)


def _flows(found: Iterable[Origin], sink: str, module: Module, block: Block, collection: Any = None) -> Iterator[Flow]:
    for origin in dict.fromkeys(found):
        trace = _marked(origin)
        if trace.variable and not (trace.share and sink in (NUMBER, CONDITION)):
            yield Flow(trace, sink, module, block, collection)


def _trees(value: Any) -> Iterator[Any]:
    for text in templates_in(value):
        with suppress(ValueError):
            yield expression_tree(text[2:-1] if text.startswith("${") else text)


def _marked(origin: Origin, share: Share = Share.WHOLE, name: str = "", after: str = "") -> Trace:
    trace = origin if isinstance(origin, Trace) else Trace(origin.variable, origin.path, origin.literal)
    names = (*trace.names, name) if name and name != ANY else trace.names
    return replace(trace, share=max(trace.share, share), names=names, after=trace.after or after)


class _Tracer(Tracer):
    """Also follows a value into texts, dynamic blocks, operations and any function."""

    def node(self, node: Any) -> Iterator[Origin]:
        return self._node(node, ())

    def value(self, value: Any, path: Path) -> Iterator[Origin]:
        if isinstance(value, dict | list) and not path:
            for key, item in value.items() if isinstance(value, dict) else (("", one) for one in value):
                yield from (_marked(origin, name=unquoted(key)) for origin in self.value(item, ()))
        elif isinstance(value, str) and value.startswith('"') and not path:
            yield from self._in_text(heredoc(value[1:-1]) or value[1:-1])
        else:
            yield from super().value(value, path)

    def _in_text(self, text: str) -> Iterator[Origin]:
        parts = list(template_parts(text))
        literals = ["", *("" if is_code else part for part, is_code in parts), ""]
        for number, (part, is_code) in enumerate(parts):
            if is_code and part.startswith("${"):
                label, share = _LABEL.search(literals[number]), Share.IN_TEXT if parts[1:] else Share.WHOLE
                for origin in self.value(f"${{{part[2:-1].strip('~')}}}", ()):
                    yield _marked(origin, share, label[1] if label else "", literals[number + 2])
            elif is_code:
                for reference in _REFERENCES.findall(part):
                    yield from (_marked(origin, Share.COMPUTED) for origin in self.value(f"${{{reference}}}", ()))

    def _node(self, node: Any, path: Path) -> Iterator[Origin]:
        kind, below = node.data, subtrees(node)
        if kind == "for_object_expr" and path[:1] == (KEY,):
            *_, name, collection = subtrees(below[0])
            yield from replace(self, bound={**self.bound, word(name): (self, collection)})._node(below[1], ())
        elif kind == "string" and len(below) > 1:
            literals = ["", *("" if subtrees(part) else word(part) for part in below), ""]
            for number, part in enumerate(below):
                label = _LABEL.search(literals[number])
                for origin in self._node(part, ()) if subtrees(part) else ():
                    yield _marked(origin, Share.IN_TEXT, label[1] if label else "", literals[number + 2])
        elif kind.startswith("heredoc"):
            yield from self._in_text(word(node))
        elif kind == "object" and not path:
            for key, item in map(subtrees, below):
                yield from (_marked(origin, name=key_of(key)) for origin in self._node(item, ()))
        elif kind == "tuple" and not path:
            yield from (origin for item in below for origin in self._node(item, ()))
        elif (kind.startswith("for_") or kind.endswith("splat_expr_term")) and not path:
            yield from super()._node(node, (ANY,))
        elif kind in ("binary_op", "binary_term", "unary_op"):
            yield from (_marked(origin, Share.COMPUTED) for item in below for origin in self._node(item, ()))
        else:
            yield from super()._node(node, path)

    def _call(self, function: str, node: Any, path: Path) -> Iterator[Origin]:
        arguments = subtrees(node) if node.data == "arguments" else []
        if function == "toset" and path[:1] == (KEY,):
            yield from super()._call(function, node, (ANY,))
        elif function in ("format", "formatlist") and arguments:
            literals = _VERB.split("".join(word(part) for part in arguments[0].find_data("string_part")))
            for argument, after in zip(arguments[1:], [*literals[1:], *[""] * len(arguments)], strict=False):
                found = self._node(argument, () if function == "format" else (ANY,))
                yield from (_marked(origin, Share.IN_TEXT, after=after) for origin in found)
        elif function == "split" and arguments[1:]:
            yield from self._node(arguments[1], ())
        elif function == "flatten" and arguments:
            # Nothing tells how deeply its argument is nested.
            yield from self._node(arguments[0], (ANY, *path))
        elif function in ("join", "length") and arguments:
            share = Share.IN_TEXT if function == "join" else Share.COMPUTED
            yield from (_marked(origin, share) for origin in self._node(arguments[-1], (ANY,)))
        elif function in ("max", "min", "setunion", "upper"):
            yield from (origin for argument in arguments for origin in self._node(argument, path))
        elif self.passes_on(function):
            yield from super()._call(function, node, path)
        else:
            share = Share.IN_TEXT if re.match(r"replace|substr|title|trim", function) else Share.COMPUTED
            yield from (_marked(origin, share) for argument in arguments for origin in self._node(argument, ()))

    def _reference(self, name: str, path: Path) -> Iterator[Origin]:
        collection = self.owner.get("for_each" if name == "each" else f"dynamic {name}")
        step = KEY if path[:1] == ("key",) else ANY
        if collection is not None and path and name not in self.bound and len(path) <= _LONGEST_PATH:
            # An iterator may have the name of the one around it.
            outer = {key: value for key, value in self.owner.items() if value is not collection}
            yield from type(self)(self.module, outer, self.seen).value(collection, (step, *path[1:]))
        else:
            called = path[0] if name in ("var", "local") and path[1:] == () and path else ""
            yield from (_marked(origin, name=called) for origin in super()._reference(name, path))
