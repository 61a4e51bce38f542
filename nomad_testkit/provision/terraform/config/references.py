"""Find what an argument of a Terraform configuration refers to, through variables, locals and outputs.

A plan does not say where a value comes from that is known only after the apply, and its JSON has no locals.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from nomad_testkit.provision.terraform.config.module_tree import Block, Module

UNREADABLE = "?"
"""Stands for a definition in a file that cannot be parsed."""
LITERAL = "[]"
"""Stands for a fixed string in a list, or an ARN."""
IMPURE = "()"
"""Stands for a function whose result is known only after the apply."""
_IMPURE = re.compile(r"\b(bcrypt|timestamp|uuid)\s*\(")
_LITERAL = re.compile(r"""[\[,]\s*'"[^$"]+"'|"arn:""")
_REFERENCE = re.compile(r"(?<![\w.-])(data\.)?([A-Za-z_][\w-]*)\.([\w-]+)(?:(?:\[[^\]]*\]|\.\*|\.\d+)*\.([\w-]+))?")


def references(module: Module, block: Block, argument: str) -> set[str] | None:
    """Return the resources, data sources and root variables behind an argument; None if the block does not set it.

    Addresses have no index, such as ``module.servers.aws_iam_role.this``. Both branches of a condition count.
    """
    values = [dynamic.body for dynamic in block.nested("dynamic", 1) if dynamic.labels == (argument,)]
    values += [block.body[argument]] if argument in block.body else []
    return set(_follow(module, values, block.body, set())) if values else None


def _follow(module: Module, value: Any, owner: Mapping[str, Any], seen: set[str]) -> Iterator[str]:
    yield from [LITERAL] * bool(_LITERAL.search(str(value)))
    yield from [IMPURE] * bool(_IMPURE.search(str(value)))
    for data, first, name, attribute in _REFERENCE.findall(str(value)):
        address = f"{module.prefix}{data}{first}.{name}"
        key = f"{address} {attribute if first == 'module' else ''} {id(owner) if first == 'each' else ''}"
        if key in seen:
            continue
        seen.add(key)
        if first == "var" and module.parent:
            yield from _follow(module.parent, module.call.get(name), module.call, seen)
            yield from [UNREADABLE] * (bool(module.parent.unread) and not module.call)
        elif first == "each":
            yield from _follow(module, owner.get("for_each"), owner, seen)
        elif first == "local":
            yield from _defined(module, module.merged("locals"), name, seen)
        elif first == "module" and (child := module.children.get(name)):
            outputs = {block.labels[0]: block.body.get("value") for block in child.of_kind("output")}
            for output in [attribute] if attribute in outputs or child.unread else outputs:
                yield from _defined(child, outputs, output, seen)
        else:
            yield UNREADABLE if first == "module" else address
            if not first.startswith(("aws_", "random_")):  # such as terraform_data, which passes its input on
                body = module.merged("data" if data else "resource", first, name)
                yield from _follow(module, body, body, seen)


def _defined(module: Module, values: Mapping[str, Any], name: str, seen: set[str]) -> Iterator[str]:
    yield from _follow(module, values[name], {}, seen) if name in values else [UNREADABLE] * bool(module.unread)
