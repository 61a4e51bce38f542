"""The resources and outputs in a Terraform state, and what an apply has created."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import Roles


@dataclass(frozen=True, slots=True)
class Resource:
    """One instance of a managed resource."""

    module: str
    """Such as ``module.servers``; empty in the root module."""
    type: str
    name: str
    key: str | int | None
    """Its key of `for_each`, or its index of `count`."""
    values: Mapping[str, Any] = field(repr=False)
    sensitive: frozenset[str] = frozenset()
    """The attributes of which a part is marked as sensitive."""

    @property
    def address(self) -> str:
        """Its address, as Terraform prints it."""
        key = "" if self.key is None else f"[{json.dumps(self.key)}]"
        return ".".join(filter(None, (self.module, self.type, self.name))) + key


@dataclass(frozen=True, slots=True)
class State:
    """What an apply has created; it contains secrets."""

    resources: tuple[Resource, ...] = ()
    outputs: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """All values, also the sensitive ones."""
    sensitive: frozenset[str] = frozenset()
    """The names of the sensitive outputs."""
    typed_outputs: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    """All outputs as the file has them."""

    @classmethod
    def parse(cls, text: str) -> State:
        """Parse a state file of version 4. Raise ValueError or KeyError if it is none, or is encrypted."""
        document = json.loads(text)
        resources = tuple(_resource(block, instance) for block, instance in instances_in(document))
        outputs = document.get("outputs", {})
        sensitive = frozenset(name for name, output in outputs.items() if output.get("sensitive"))
        return cls(resources, {name: output["value"] for name, output in outputs.items()}, sensitive, outputs)

    def of_type(self, *types: str) -> list[Resource]:
        """List the resources of these types."""
        return [resource for resource in self.resources if resource.type in types]

    def without(self, resources: Sequence[Resource]) -> State:
        """Return the state without some of its resources."""
        return replace(self, resources=tuple(one for one in self.resources if one not in resources))

    @property
    def public_outputs(self) -> dict[str, Any]:
        """The outputs that are not sensitive."""
        return {name: value for name, value in self.outputs.items() if name not in self.sensitive}


def instances_in(state: Mapping[str, Any]) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    """Yield each instance of a managed resource in a state's JSON, after its block."""
    for block in state["resources"]:
        if block["mode"] == "managed":
            yield from ((block, instance) for instance in block["instances"])


def _resource(block: Mapping[str, Any], one: Mapping[str, Any]) -> Resource:
    marked = frozenset(str(path[0]["value"]) for path in one.get("sensitive_attributes") or () if path)
    module = block.get("module", "")
    return Resource(module, block["type"], block["name"], one.get("index_key"), one["attributes"], marked)


@dataclass(frozen=True)
class Applied:
    """The groups and the state of a configuration, before its hosts have shown their roles."""

    example: Example
    outputs: Mapping[str, Any]
    hosts: Mapping[str, int]
    """The number of hosts in each group."""
    ssh_ports: Mapping[str, int] = field(default_factory=dict)
    hints: Roles = field(default_factory=Roles)
    """The roles that the outputs suggest."""
    divisible: tuple[str, ...] = ()
    """The groups of single instances, whose hosts may differ in their roles."""
    others: tuple[str, ...] = ()
    """The groups that are not part of the cluster, such as a bastion; `hosts` lacks them."""
    state: State = field(default_factory=State, repr=False)
