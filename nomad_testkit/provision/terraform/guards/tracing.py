"""Compute an argument of a planned resource from the configuration, with the values of the plan.

A plan does not say where a value comes from that is known only after the apply, and its JSON has no locals.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import INVALID, Evaluator, UnknownError
from nomad_testkit.hcl.syntax import source_of, subtrees, unquoted
from nomad_testkit.hcl.variables import converted, declarations
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.guards.later import (
    Attribute,
    Items,
    Later,
    OneOf,
    Opaque,
    any_item,
    is_known,
    result_of,
    sources,
)
from nomad_testkit.provision.terraform.planned import Planned, address_steps

_IMPURE = ("bcrypt", "timestamp", "uuid")
_MOVES_ITEMS = {
    *("coalescelist", "concat", "element", "keys", "length", "merge", "nonsensitive", "one", "sensitive", "tolist"),
    *("tomap", "values"),
}
"""Functions that do not look into the items of their arguments."""


@dataclass
class Trace:
    """What one argument is made of."""

    value: Any = None
    resources: set[Planned] = field(default_factory=set)
    """Those whose attributes it reads."""
    waits: bool = False
    """Whether it may read anything that Terraform knows only after the apply."""
    guesses: int = 0
    """How many items `for` expressions have kept in doubt."""
    computed: dict[tuple[str, str, str], Any] = field(default_factory=dict, repr=False)
    """Locals and variables, by the prefix of their module, their kind and their name."""

    @property
    def sources(self) -> list[Any]:
        """Each text, attribute or opaque value that the argument or one of its items may be; None for no value."""
        return [None if one == "" else one for one in sources(self.value)]


class Tracer:
    """Traces the arguments of one plan."""

    def __init__(self, plan: Mapping[str, Any], root: Module) -> None:
        self.root, self.planned = root, Planned.every(plan)
        self.variables = {name: one.get("value") for name, one in plan.get("variables", {}).items()}
        self.instances: dict[str, dict[Any, Planned]] = {}
        """By the address of a block in one instance of its module, and then by key."""
        self.module_keys: dict[str, dict[Any, None]] = {}
        for one in (*Planned.already_read(plan), *self.planned):
            steps = list(address_steps(one.address))
            for _, _, address, key in steps[:-1]:
                self.module_keys.setdefault(address, {})[key] = None
            self.instances.setdefault(steps[-1].address, {})[steps[-1].key] = one

    def trace(self, resource: Planned, path: str) -> Trace:
        """Trace an argument, which may be in nested blocks, such as ``vpc.vpc_id``."""
        trace = Trace()
        scope = _Scope(self, trace, self.root)
        try:
            *modules, last = address_steps(resource.address)
            for step in modules:
                scope = scope.called(step.labels[0], step.key)
            block = scope.block(last.kind, *last.labels)
            trace.value = scope.of_instance(block, last.key).argument(block, path.split("."))
        except (UnknownError, RecursionError, *INVALID):
            trace.value = scope.unreadable()
        return trace


@dataclass(frozen=True, eq=False)
class _Reference:
    """One instance of a resource or module, whose attributes are computed when they are read."""

    get: Callable[[str], Any]


@dataclass(frozen=True)
class _Scope(Evaluator):
    """One instance of a module. Where a value is not known, it computes what that value may be."""

    tracer: Tracer
    trace: Trace
    module: Module
    prefix: str = ""
    caller: _Scope | None = None

    def unreadable(self) -> Opaque:
        """Return a value of which nothing is known, not even whether Terraform knows it."""
        self.trace.waits = True
        return Opaque()

    def block(self, kind: str, *labels: str) -> Block:
        if not self.module.of_kind(kind, *labels):
            raise UnknownError
        return Block(kind, labels, self.module.merged(kind, *labels))

    def of_instance(self, block: Block, key: Any) -> _Scope:
        """Return the scope of the arguments of one instance of a block."""
        plain = replace(self, bound={})
        if "for_each" not in block.body:
            return plain.binding(count={"index": key})

        def each(name: str) -> Any:
            items = None if name == "key" else plain.value(block.body["for_each"])
            return key if items is None or isinstance(items, list) else plain.step(items, key)

        return plain.binding(each=_Reference(each))

    def called(self, name: str, key: Any) -> _Scope:
        """Return the scope in one instance of a module that this one calls."""
        caller = self.of_instance(self.block("module", name), key)
        if name not in self.module.children:
            raise UnknownError
        index = "" if key is None else f"[{source_of(key)}]"
        return _Scope(
            self.tracer, self.trace, self.module.children[name], f"{self.prefix}module.{name}{index}.", caller
        )

    def argument(self, block: Block, path: list[str]) -> Any:
        name, *rest = path
        if not rest:
            return self.value(block.body.get(name, block.body.get(f'"{name}"')))  # an object may quote its keys
        found = [self.argument(nested, rest) for nested in block.nested(name)]
        written = block.body.get(name)
        assigned = written if isinstance(written, list) else [written]  # blocks that are assigned like an attribute
        found += [self.splat(self.value(item), rest) for item in assigned if isinstance(item, str)]
        for dynamic in block.dynamic(name):
            iterator = unquoted(str(dynamic.body.get("iterator", name)))
            for key, item in _pairs(self.value(dynamic.body.get("for_each"))):
                scope = self.binding(**{iterator: {"key": key, "value": item}})
                found += [scope.argument(content, rest) for content in dynamic.nested("content")]
        return found or None

    def value(self, value: Any) -> Any:
        try:
            return super().value(value)
        except UnknownError:
            return self.unreadable()

    def compute(self, node: Any) -> Any:
        try:
            return super().compute(node)
        except UnknownError:
            return self.unreadable()

    def named(self, name: str, steps: list[Any]) -> tuple[Any, list[Any]]:
        if name in ("path", "terraform"):
            return {"workspace": self.module.workspace} if steps == ["workspace"] else Opaque(), steps
        if name in ("var", "local"):
            key = (self.prefix, name, steps[0])
            if key not in self.trace.computed:
                plain = replace(self, bound={})
                self.trace.computed[key] = plain._variable(steps[0]) if name == "var" else plain._local(steps[0])
            return self.trace.computed[key], steps[1:]
        if name == "module":
            return self._modules(self.block("module", steps[0])), steps[1:]
        kind, *path = [name, *steps] if name == "data" else ["resource", name, *steps]
        return self._resources(self.block(kind, *path[:2])), path[2:]

    def step(self, value: Any, key: Any) -> Any:
        if isinstance(value, OneOf):
            return _valid(partial(self.step, option, key) for option in value.options)
        if isinstance(value, Attribute):
            return Attribute(value.resource, (*value.path, key))
        if isinstance(value, _Reference):
            return self.unreadable() if isinstance(key, Later) else value.get(key)
        if isinstance(value, Later) or isinstance(key, Later):
            return OneOf((any_item(value),))
        return super().step(value, key)

    def splat(self, value: Any, steps: list[Any]) -> Any:
        if isinstance(value, Later):
            return Items(self.follow(OneOf(tuple(sources(value, in_maps=False))), steps))
        return super().splat(value, steps)

    def joined(self, parts: list[Any]) -> Any:
        return super().joined(parts) if is_known(parts) else Opaque(tuple(parts))

    def mapping(self, pairs: list[tuple[Any, Any]]) -> Any:
        if all(is_known(key) for key, _ in pairs):
            return super().mapping(pairs)
        return Items(OneOf(tuple(value for _, value in pairs)))

    def choose(self, condition: Any, if_true: Any, if_false: Any) -> Any:
        if isinstance(condition, Later):
            return _valid(partial(self.compute, branch) for branch in (if_true, if_false))
        return super().choose(condition, if_true, if_false)

    def attempt(self, nodes: list[Any]) -> Any:
        options = []
        for node in nodes:
            with suppress(*INVALID):
                options.append(self.compute(node))
                if _is_certain(options[-1]):
                    break
        if not options:
            raise LookupError
        return options[0] if len(options) == 1 else OneOf(tuple(options))

    def is_valid(self, node: Any) -> Any:
        try:
            return _is_certain(self.compute(node)) or Opaque()
        except INVALID:
            return False

    def apply(self, function: str, arguments: list[Any]) -> Any:
        self.trace.waits |= function in _IMPURE
        if function == "lookup":
            return self._lookup(*arguments)
        if is_known(arguments) or _needs_no_items(function, arguments):
            with suppress(UnknownError):
                return super().apply(function, arguments)
        return result_of(function, arguments)

    def expanded(self, value: Any) -> list[Any]:
        # Two stand for any number.
        return [OneOf((any_item(value),))] * 2 if isinstance(value, Later) else super().expanded(value)

    def loop(self, items: Any, node: Any) -> Any:
        if isinstance(items, Later | _Reference):
            body = subtrees(node)[1 if node.data == "for_tuple_expr" else 2]
            scope = self.in_loop(node, Opaque(), any_item(items) if isinstance(items, Later) else self.unreadable())
            return Items(self.unreadable() if "..." in node.children else scope.compute(body))
        guesses = self.trace.guesses
        result = super().loop(items, node)
        # An item that may be left out moves all later ones.
        return Items(any_item(result)) if self.trace.guesses > guesses and isinstance(result, list) else result

    def includes(self, condition: Any) -> bool:
        self.trace.guesses += isinstance(condition, Later)
        return isinstance(condition, Later) or super().includes(condition)

    def _lookup(self, items: Any, key: Any, *default: Any) -> Any:
        try:
            found = self.step(items, key)
        except INVALID:
            return default[0]
        return found if _is_certain(found) else OneOf((found, *default))

    def _local(self, name: str) -> Any:
        values = self.module.merged("locals")
        return self.value(values[name]) if name in values else self.unreadable()

    def _variable(self, name: str) -> Any:
        declared = declarations(self.module.of_kind("variable", name)).get(name)
        if declared is None or (self.caller is None and name not in self.tracer.variables):
            return self.unreadable()
        if self.caller is None:
            value, is_given = self.tracer.variables[name], True
        else:
            value, is_given = self.caller.value(self.module.call.get(name)), name in self.module.call
        default_replaces_null = declared.body.get("nullable") is False
        if not is_given or (value is None and default_replaces_null):
            value = declared.default
        elif default_replaces_null and isinstance(value, OneOf) and None in sources(value):
            value = OneOf((value, declared.default))
        return _in_type(value, declared.type)

    def _modules(self, block: Block) -> Any:
        def instance(key: Any) -> _Reference:
            return _Reference(lambda name: self.called(block.labels[0], key)._output(name))

        if not {"count", "for_each"} & block.body.keys():
            return instance(None)
        keys = self.tracer.module_keys.get(self.prefix + block.address) or self._keys_of(block)
        return _by_key(block, {key: instance(key) for key in keys})

    def _keys_of(self, block: Block) -> Iterable[Any]:
        """Compute the keys of a module that has no resources in the plan."""
        value = replace(self, bound={}).value(block.body.get("count", block.body.get("for_each")))
        if isinstance(value, Later):
            raise UnknownError
        return range(int(value)) if "count" in block.body else list(value)

    def _output(self, name: str) -> Any:
        if not self.module.of_kind("output", name) and self.module.unread:
            return self.unreadable()
        return self.value(self.module.merged("output", name)["value"])

    def _resources(self, block: Block) -> Any:
        instances = self.tracer.instances.get(self.prefix + block.address, {})
        references = {key: _Reference(partial(self._attribute, block, key, one)) for key, one in instances.items()}
        if {"count", "for_each"} & block.body.keys():
            return _by_key(block, references)
        return references.get(None) or self.unreadable()

    def _attribute(self, block: Block, key: Any, resource: Planned, name: str) -> Any:
        self.trace.resources.add(resource)
        if resource.knows(name):
            return resource.after[name]
        self.trace.waits = True
        argument = "input" if (resource.type, name) == ("terraform_data", "output") else name
        computed = Attribute(resource, (name,))
        if isinstance(resource.after.get(name), list):  # nested blocks, in which the provider computes some values
            return computed
        given = self.of_instance(block, key).value(block.body.get(argument))
        if given is None:
            return computed
        may_be_null = isinstance(given, OneOf) and None in sources(given)
        return OneOf((given, computed)) if may_be_null else given


def _in_type(value: Any, type_: str) -> Any:
    """Convert a variable's value. One that is not known may lack attributes whose defaults then apply."""
    has_defaults = re.search(r"optional\([^()]*(\([^()]*\)[^()]*)*,", type_)
    if has_defaults and any(isinstance(one, Items | OneOf) for one in (value, *_children(value))):
        return Opaque()
    return converted(value, type_, make_set=_as_set)


def _children(value: Any) -> Iterable[Any]:
    return value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()


def _as_set(items: list[Any]) -> Any:
    return Evaluator().apply("toset", [items]) if is_known(items) else Items(any_item(items))


def _by_key(block: Block, instances: Mapping[Any, _Reference]) -> Any:
    return [instances[key] for key in sorted(instances)] if "count" in block.body else dict(instances)


def _pairs(items: Any) -> Iterable[tuple[Any, Any]]:
    """Return the keys and items of a dynamic block's collection; a list may be a set, whose keys are its items."""
    if isinstance(items, dict):
        return items.items()
    return [(Opaque(), item) for item in items] if isinstance(items, list) else [(Opaque(), any_item(items))]


def _valid(computations: Iterator[Callable[[], Any]]) -> OneOf:
    """Return the results of those computations that have no error. Raise LookupError if none is left."""
    options, tried = [], False
    for compute in computations:
        tried = True
        with suppress(*INVALID):
            options.append(compute())
    if tried and not options:
        raise LookupError
    return OneOf(tuple(options))


def _is_certain(value: Any) -> bool:
    """Return whether the expression of a value surely has no error after the apply."""
    return not isinstance(value, Later) or (isinstance(value, Attribute) and len(value.path) == 1)


def _needs_no_items(function: str, arguments: list[Any]) -> bool:
    """Return whether a function can be applied to collections whose items are not all known."""
    if any(isinstance(one, Later | _Reference) for one in arguments):
        return False
    if function in ("==", "!="):
        return None in arguments
    if function == "flatten":
        return not _has_later_item(arguments)
    return function in _MOVES_ITEMS or (function == "zipmap" and is_known(arguments[0]))


def _has_later_item(items: list[Any]) -> bool:
    return any(isinstance(one, Later) or (isinstance(one, list) and _has_later_item(one)) for one in items)
