"""Compute the arguments of a configuration's blocks without Terraform, as far as they are known before a plan.

This adds Terraform's names to HCL's expressions: variables, locals, modules, resources, `count` and `for_each`.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import Evaluator, UnknownError
from nomad_testkit.provision.terraform.config.module_tree import Module

_MOST_INSTANCES = 50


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
        return None if child is None else type(self.scope)(child, self.scope.inputs, self)


@dataclass(frozen=True)
class Scope(Evaluator):
    """The names that an expression in one instance of a module can use."""

    module: Module
    inputs: Inputs
    call: Instance | None = None

    @property
    def prefix(self) -> str:
        """Of the addresses in it, such as ``module.pool["gpu"].``."""
        return f"{self.call.address}{self.call.index}." if self.call else ""

    def walk(self, *, with_absent: bool = False) -> Iterator[Instance]:
        """Yield every instance of the resources and data sources in this module and below it.

        `with_absent` adds the calls of modules that are not installed.
        """
        for kind, labels in dict.fromkeys((block.kind, block.labels) for block in self.module.blocks):
            for instance in self.instances(kind, *labels) if kind in ("resource", "data", "module") else ():
                if kind != "module":
                    yield instance
                elif (scope := instance.called()) is not None:
                    yield from scope.walk(with_absent=with_absent)
                elif with_absent:
                    yield instance

    def scopes(self) -> Iterator[Scope]:
        """Yield this scope, and one of each module below it that has an instance."""
        yield self
        for name in self.module.children:
            for called in filter(None, map(Instance.called, self.instances("module", name)[:1])):
                yield from called.scopes()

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
        except UnknownError, TypeError, ValueError:
            pass
        return [Instance(plain, block)]

    def step(self, value: Any, key: Any) -> Any:
        """Return an attribute of an instance too."""
        return value.attribute(key) if isinstance(value, Instance) else super().step(value, key)

    def named(self, name: str, steps: list[Any]) -> tuple[Any, list[Any]]:
        """Return what the beginning of a reference names, and its other steps."""
        if name == "terraform":
            return {"workspace": self.module.workspace}, steps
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
        if not all(one.index for one in instances):
            raise ComputedError
        if "count" in self.module.merged(*path[:length]):
            return instances, rest
        return {json.loads(one.index)[0]: one for one in instances}, rest

    def _variable(self, name: str) -> Any:
        if self.call is None:
            self.inputs.used.add(name)
            if name not in self.inputs.variables:
                raise UnknownError
            return self.inputs.variables[name]
        if name in self.call.block.body:
            return self.call.get(name)
        return self.value(self.module.merged("variable", name)["default"])
