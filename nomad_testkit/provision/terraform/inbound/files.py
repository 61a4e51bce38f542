"""Write the files by which a copy has other blocks in its inbound rules; the team's own files stay as they are.

Calls of a module share its files, so the blocks are in a variable, of which each call passes its own part on. An
override file looks each block of a rule up in that. A resource that takes only one block gets twins for the others.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.scanning import statements
from nomad_testkit.hcl.syntax import expression, source_of, unquoted
from nomad_testkit.provision.terraform.config.module_tree import GENERATED, Module
from nomad_testkit.provision.terraform.inbound.rules import GROUPS, SINGLE_RULE, Opening, block_arguments
from nomad_testkit.provision.terraform.planned import Step, address_steps
from nomad_testkit.provision.terraform.workspace import Workspace

TWIN = "nomad_testkit_inbound_"
"""Begins the name of each resource that the copy adds."""
RULE_IDS = "ingress_rule_ids"
"""The argument in which the copy adds the ids of twins."""

_EXCLUSIVE = "aws_vpc_security_group_rules_exclusive"
_VARIABLE = "nomad_testkit_inbound"
_DECLARATIONS = "nomad_testkit_inbound.tf"
"""It has no prefix of generated files, since the plan's guard has to read whose rules the twins are."""
_OVERRIDE = f"{GENERATED}inbound_override.tf"
_ITEM, _RULE = "nomad_testkit_block", "nomad_testkit_rule"
"""The variables of `for` expressions, which must not hide an iterator."""
_SPELLINGS = {"-1": "all", "tcp": "6", "udp": "17", "icmp": "1", "icmpv6": "58"}
"""How a configuration may also spell the protocols that a plan shows."""


@dataclass(frozen=True)
class Replacement:
    """The blocks that a copy has in place of one."""

    opening: Opening
    instead: tuple[str, ...]


@dataclass
class _Files:
    """The new blocks of one module's directory, by address."""

    overrides: dict[str, str] = field(default_factory=dict)
    twins: dict[str, str] = field(default_factory=dict)


def remove_files(workspace: Workspace) -> None:
    """Give a copy the rules that the team wrote."""
    for module in workspace.modules().walk():
        if workspace.contains(module.folder):
            (module.folder / _OVERRIDE).unlink(missing_ok=True)
            (module.folder / _DECLARATIONS).unlink(missing_ok=True)


def write_files(workspace: Workspace, wanted: Sequence[Replacement]) -> list[Replacement]:
    """Make some replacements, and list them; not those in files that cannot be parsed, or are not the copy's."""
    root, made = workspace.modules(), []
    table: dict[str, Any] = {}
    folders: dict[Path, _Files] = {}
    for replacement in wanted:
        *calls, last = address_steps(replacement.opening.resource.address)
        modules = _modules_of(root, calls)
        if not (modules and all(workspace.contains(module.folder) for module in modules)):
            continue
        blocks = modules[-1].of_kind("resource", *last.labels)
        if not (override := _resource_override(blocks, last)):
            continue
        part = table
        for module, call in zip(modules, calls, strict=False):
            folders.setdefault(module.folder, _Files()).overrides[_name(call)] = _call_override(call)
            part = part.setdefault(_key(call), {})
        files = folders.setdefault(modules[-1].folder, _Files())
        files.overrides[_name(last)] = override
        _add_blocks(part.setdefault(_key(last), {}), replacement)
        for number, block in enumerate(replacement.instead[1:] if last.labels[0] == SINGLE_RULE else (), start=1):
            argument = replacement.opening.argument
            name = f"{TWIN}{last.labels[1]}_{argument}_{number}"
            files.twins[name] = _twin(name, blocks, last, argument)
            part.setdefault(name, {})["" if last.key is None else str(last.key)] = block
        made.append(replacement)
    for module in root.walk():
        if (own := folders.get(module.folder)) and own.twins:
            own.overrides |= _exclusive_overrides(module, list(own.twins))
    for folder, files in folders.items():
        default = source_of(table if folder == root.folder else {})
        variable = _block(f'variable "{_VARIABLE}"', ["type = any", f"default = {default}"])
        write_private(folder / _DECLARATIONS, "".join([variable, *files.twins.values()]))
        write_private(folder / _OVERRIDE, "".join(files.overrides.values()))
    return made


def _modules_of(root: Module, calls: Sequence[Step]) -> list[Module]:
    """List the root and the modules that some calls lead to; nothing if one of them was not read."""
    modules = [root]
    for call in calls:
        if call.labels[0] not in modules[-1].children:
            return []
        modules.append(modules[-1].children[call.labels[0]])
    return modules


def _add_blocks(blocks: dict[str, Any], replacement: Replacement) -> None:
    """Add to a resource's table. A group's rules may differ in what a block becomes, so they have their own keys."""
    opening = replacement.opening
    blocks.setdefault(opening.block, replacement.instead)
    if opening.resource.type in GROUPS:
        protocol, first, last = map(opening.rule.get, ("protocol", "from_port", "to_port"))
        for spelling in (protocol, _SPELLINGS.get(str(protocol), protocol)):
            blocks[f"{spelling} {first} {last} {opening.block}"] = replacement.instead


def _name(step: Step) -> str:
    return f"module.{step.labels[0]}" if step.kind == "module" else ".".join(step.labels)


def _key(step: Step) -> str:
    """Return the key of an instance in its module's variable."""
    return _name(step) if step.key is None else f"{_name(step)} {step.key}"


def _part(step: Step) -> str:
    """Return the expression by which each instance of a block finds its part of the variable."""
    index = {int: " ${count.index}", str: " ${each.key}"}.get(type(step.key), "")
    return f'var.{_VARIABLE}["{_name(step)}{index}"]'


def _call_override(call: Step) -> str:
    return _block(f'module "{call.labels[0]}"', [f"{_VARIABLE} = try({_part(call)}, {{}})"])


def _resource_override(blocks: Sequence[Block], step: Step) -> str:
    """Return the override of a resource, whose `blocks` include the team's overrides; empty if they have no rule."""
    type_, name = step.labels
    if type_ in GROUPS:
        setting = [block for block in blocks if "ingress" in block.keys()]  # noqa: SIM118
        lines = list(_ingress(setting[-1], _part(step))) if setting else []
    else:
        written = {key: text for block in blocks for key, text in _arguments(block, block_arguments(type_)).items()}
        lookup = _single if type_ == SINGLE_RULE else _listed
        lines = [f"{key} = {lookup(text, _part(step))}" for key, text in written.items()]
    return _block(f'resource "{type_}" "{name}"', lines) if lines else ""


def _ingress(group: Block, part: str) -> Iterator[str]:
    """Yield all `ingress` of a group again, since an override replaces all of them."""
    static = group.nested("ingress")
    # JSON has only the attribute syntax for it.
    if "ingress" in group.body and not any("__is_block__" in rule.body for rule in static):
        rules = _arguments(group, ["ingress"])["ingress"]
        own = {key: f"{_RULE}.{key}" for key in ("protocol", "from_port", "to_port", *block_arguments(GROUPS[0]))}
        narrowed = ", ".join(f"{key} = {text}" for key, text in _narrowed(own, part).items())
        yield f"ingress = [for {_RULE} in flatten([{rules}]) : merge({_RULE}, {{ {narrowed} }})]"
    else:
        yield from (_rule("ingress", rule, part) for rule in static)
    for dynamic in group.dynamic("ingress"):
        lines = [f"for_each = {_arguments(dynamic, ['for_each'])['for_each']}"]
        if "iterator" in dynamic.body:
            lines.append(f"iterator = {unquoted(expression(dynamic.body['iterator']))}")
        lines += [_rule("content", content, part) for content in dynamic.nested("content")]
        yield _block('dynamic "ingress"', lines)


def _rule(header: str, rule: Block, part: str) -> str:
    arguments = _arguments(rule, list(rule.keys()))
    return _block(header, [f"{key} = {text}" for key, text in (arguments | _narrowed(arguments, part)).items()])


def _narrowed(arguments: dict[str, str], part: str) -> dict[str, str]:
    """Return the new expressions for the blocks among the arguments of a group's rule."""
    protocol, first, last = (arguments.get(key, "null") for key in ("protocol", "from_port", "to_port"))
    key = f'join(" ", [lower({protocol}), {first}, {last}, {_ITEM}])'
    return {name: _listed(arguments[name], part, key) for name in block_arguments(GROUPS[0]) if name in arguments}


def _single(written: str, part: str) -> str:
    return f"try({part}[{written}][0], {written})"


def _listed(written: str, part: str, *keys: str) -> str:
    lookups = ", ".join(f"{part}[{key}]" for key in (*keys, _ITEM))
    return f"try(flatten([for {_ITEM} in {written} : try({lookups}, [{_ITEM}])]), {written})"


def _twin(name: str, blocks: Sequence[Block], step: Step, argument: str) -> str:
    original = _name(step) if step.key is None else f"{_name(step)}[each.key]"
    body = {key: value for block in blocks for key, value in block.body.items()}
    copied = ["security_group_id", "ip_protocol", "from_port", "to_port", "description"]
    copied += [key for key in ("region", "tags") if key in body]
    lines = [f'for_each = try(var.{_VARIABLE}["{name}"], {{}})', f"{argument} = each.value"]
    lines += [f"{key} = {original}.{key}" for key in copied]
    if "provider" in body:
        lines.append(f"provider = {unquoted(expression(body['provider']))}")
    return _block(f'resource "{SINGLE_RULE}" "{name}"', lines)


def _exclusive_overrides(module: Module, twins: Sequence[str]) -> dict[str, str]:
    """Add twins to each list of all rules that a group may have, whose resource would otherwise revoke them."""
    every = f"concat({', '.join(f'values({SINGLE_RULE}.{name})' for name in twins)})"
    written: dict[str, dict[str, str]] = {}
    for block in module.of_kind("resource", _EXCLUSIVE):
        written.setdefault(block.labels[1], {}).update(_arguments(block, ("security_group_id", RULE_IDS)))
    overrides = {}
    for name, arguments in written.items():
        condition = f"{_RULE}.security_group_id == {arguments['security_group_id']}"
        ids = f"flatten([{arguments[RULE_IDS]}, [for {_RULE} in {every} : {_RULE}.id if {condition}]])"
        overrides[f"{_EXCLUSIVE}.{name}"] = _block(f'resource "{_EXCLUSIVE}" "{name}"', [f"{RULE_IDS} = {ids}"])
    return overrides


def _arguments(block: Block, names: Sequence[str]) -> dict[str, str]:
    """Return the source of those of some attributes that a block has, each in parentheses."""
    found = {}
    for name in (name for name in names if name in block.body):
        text = expression(block.body[name]) if block.source.is_json else next(statements(block.text(name))).inner
        found[name] = f"({text}\n)"  # nothing may follow the marker of a heredoc
    return found


def _block(header: str, lines: Sequence[str]) -> str:
    return f"{header} {{\n" + "".join(f"  {line}\n" for line in lines) + "}\n"
