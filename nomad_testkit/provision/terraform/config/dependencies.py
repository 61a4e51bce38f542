"""What a block depends on, through variables, locals, outputs and other blocks, in all modules."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from nomad_testkit.provision.terraform.config.module_tree import Module

Node = tuple[Module, str]
"""A module, and the name by which its expressions refer to something, such as ``local.zones``."""

_REFERENCE = re.compile(r"(?<![\w.-])(?:resource\.)?((?:data\.)?[A-Za-z_][\w-]*\.[\w-]+)(?=(?:\[[^\]]*\])?\.([\w-]+)|)")
_OF_ALL_BLOCKS = ("count", "for_each", "depends_on")
"""The arguments of a call on which every block of the module depends."""


def dependencies(module: Module, address: str) -> set[Node]:
    """Return all that a block may depend on; rather one too many."""
    found: set[Node] = set()
    todo = [(module, address)]
    while todo:
        new = set(_direct(*todo.pop())) - found
        found |= new
        todo += new
    return found


def _direct(module: Module, name: str) -> Iterator[Node]:
    kind, *labels = name.split(".")
    if module.parent:
        arguments = [*_OF_ALL_BLOCKS, *labels] if kind == "var" else _OF_ALL_BLOCKS
        yield from _named_in(module.parent, [module.call.get(argument) for argument in arguments])
    if kind == "local":
        yield from _named_in(module, module.merged("locals").get(labels[0]))
    elif kind in ("data", "output", "module"):
        yield from _named_in(module, module.merged(kind, *labels))
    else:
        yield from _named_in(module, module.merged("resource", kind, *labels))


def _named_in(module: Module, value: Any) -> Iterator[Node]:
    for name, attribute in _REFERENCE.findall("\n".join(_texts(value))):
        child = module.children.get(name.removeprefix("module."))
        if child is None:
            yield module, name
        elif child.of_kind("output", attribute):
            yield child, f"output.{attribute}"
        else:
            for below in child.walk():
                yield from ((below, one.address) for one in below.blocks if one.kind in ("resource", "data", "output"))


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping | list):
        for item in [*value, *value.values()] if isinstance(value, Mapping) else value:
            yield from _texts(item)
    elif isinstance(value, str):
        yield value
