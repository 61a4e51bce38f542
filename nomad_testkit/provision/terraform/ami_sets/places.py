"""List the places of a configuration that take an AMI, with each instance of `count` and `for_each` by itself."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.hcl.nested import with_item
from nomad_testkit.provision.terraform.ami_sets.words import AGENTS, ROLES, words_of
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Instance, Scope
from nomad_testkit.provision.terraform.config.origins import ANY
from nomad_testkit.provision.terraform.variables.inputs import IMAGE
from nomad_testkit.provision.terraform.variables.values import Values

AMI_LOOKUPS = ("aws_ami", "aws_ami_ids")
_RESULTS = {"aws_ami": ("id", "image_id"), "aws_ami_ids": ("ids",), "aws_ssm_parameter": ("value", "insecure_value")}
_MARK = "ami-from:"
"""Before the address of a variable or lookup: its value while the configuration is traced."""
_HOSTS = AGENTS | ROLES | {"cluster", "autoscaling", "asg", "instance"}
Keys = tuple[str | int, ...]


class Kind(Enum):
    """How a place takes its AMI."""

    VARIABLE = "variable"
    LOOKUP = "lookup"
    RESOURCE = "resource"
    """Or the call of a module that is not installed yet."""


@dataclass(frozen=True)
class Place:
    """A variable or one of its items, a lookup, or a resource that launches hosts."""

    kind: Kind
    address: str
    """Such as ``data.aws_ami.role["server"]``."""
    instance: Instance | None = field(default=None, repr=False)
    keys: Keys = ()
    """Of a variable: its name, and the way to the item."""
    argument: str = ""
    source: str = ""
    """Of a resource: the address of the variable or lookup that its AMI comes from, if that is known."""
    lookup: Lookup = field(default_factory=Lookup)
    tags: Mapping[str, list[str]] = field(default_factory=dict)
    """The patterns for each tag that a lookup asks for."""

    @property
    def criteria(self) -> str:
        """The texts that a lookup asks for."""
        patterns = [pattern for patterns in self.tags.values() for pattern in patterns]
        return " ".join([*self.lookup.names, *self.lookup.regexes, self.lookup.parameter, *patterns]).strip()


@dataclass(frozen=True)
class Places:
    """All places of a configuration."""

    found: list[Place]
    is_complete: bool
    """False while a module that may launch hosts is not installed, or a file cannot be parsed."""


def find_places(values: Values) -> Places:
    """List the places of a configuration, its variables and lookups first."""
    variables, places = dict(values.example.variables), []
    for name, paths in values.image_variables.items():
        declared = values.example.configuration.variables.get(name)
        items = dict(pair for path in paths for pair in _items(variables.get(name), path, (name,)))
        for keys, item in items.items() if declared else ():
            place = Place(Kind.VARIABLE, f"var.{name}{''.join(f'[{json.dumps(key)}]' for key in keys[1:])}", keys=keys)
            places.append(place)
            # An empty optional variable may select a lookup instead.
            if item or (declared and declared.required and name not in values.example.assigned):
                variables = with_item(variables, keys, _MARK + place.address)
    region = dict.fromkeys(("name", "id", "region"), values.settings.region)
    instances = list(_TracingScope(values.root, Inputs(variables, {"aws_region": region})).walk(with_absent=True))
    resources = [place for instance in instances for place in _resources(instance)]
    sources = {place.source for place in resources}
    for instance in (one for one in instances if one.block.kind == "data"):
        is_used_parameter = instance.address + instance.index in sources
        if is_used_parameter or (instance.block.labels[0] in AMI_LOOKUPS and not _id_filter(instance)):
            places.append(_lookup(instance))
    hidden = [one for one in instances if one.block.kind == "module" and not _resources(one) and _may_launch(one)]
    return Places([*places, *resources], not hidden and not any(module.unread for module in values.root.walk()))


def _items(value: Any, path: tuple[str, ...], keys: Keys) -> Iterator[tuple[Keys, Any]]:
    """Yield each part of a value at a path, after its keys."""
    if not path:
        if not isinstance(value, list | dict):
            yield keys, value
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _items(item, path[1:], (*keys, index))
    elif isinstance(value, dict):
        for key in value if path[0] == ANY else path[:1]:
            yield from _items(value.get(key), path[1:], (*keys, key))


class _TracingScope(Scope):
    """A lookup yields a mark with its address, so the value of an argument shows where it comes from."""

    def instances(self, kind: str, *labels: str) -> list[Instance]:
        return [_TracingInstance(one.scope, one.block, one.index) for one in super().instances(kind, *labels)]


class _TracingInstance(Instance):
    def attribute(self, name: str) -> Any:
        if self.block.kind != "data" or name not in _RESULTS.get(self.block.labels[0], ()):
            return super().attribute(name)
        mark = _id_filter(self) or _MARK + self.address + self.index
        return [mark] if name == "ids" else mark


def _resources(instance: Instance) -> list[Place]:
    block = instance.block
    if block.kind == "module":
        pattern = IMAGE.of_modules
    elif block.kind == "resource" and re.fullmatch(IMAGE.resources, block.labels[0]):
        pattern = IMAGE.arguments
    else:
        return []
    places = []
    for argument in (name for name in block.body if re.fullmatch(pattern, name)):
        address, value = instance.address + instance.index, "unknown"
        with suppress(UnknownError):
            value = instance.get(argument)
        if block.kind == "module" and not re.fullmatch(IMAGE.arguments + "|ami_id", argument):
            address += f".{argument}"  # such as server_ami and client_ami of one module
        source = value.removeprefix(_MARK) if isinstance(value, str) and value.startswith(_MARK) else ""
        if value is not None:
            places.append(Place(Kind.RESOURCE, address, instance, argument=argument, source=source))
    return places


def _may_launch(call: Instance) -> bool:
    return bool(words_of(f"{call.block.labels[0]} {call.block.body.get('source')}") & _HOSTS)


def _texts(scope: Scope, written: Any) -> list[str]:
    """Return a text or a list of texts as a list; it is empty if only Terraform can compute it."""
    with suppress(UnknownError):
        value = scope.value(written)
        return [item for item in (value if isinstance(value, list) else [value]) if isinstance(item, str)]
    return []


def _filters(instance: Instance) -> dict[str, list[str]]:
    scope, filters = instance.scope, {}
    for block in instance.block.nested("filter"):
        for name in _texts(scope, block.body.get("name")):
            filters[name] = _texts(scope, block.body.get("values"))
    return {name: patterns for name, patterns in filters.items() if patterns}


def _id_filter(instance: Instance) -> str:
    """Return the id by which a lookup asks, or the mark of that id; empty if it asks in another way."""
    return next(iter(_filters(instance).get("image-id", ())), "")


def _lookup(instance: Instance) -> Place:
    scope, body, filters = instance.scope, instance.block.body, _filters(instance)
    if instance.block.labels[0] in AMI_LOOKUPS:
        owners, regexes = _texts(scope, body.get("owners")), _texts(scope, body.get("name_regex"))
        lookup = Lookup.of_request(owners, filters, (), regexes)
    else:
        lookup = Lookup(parameter="".join(_texts(scope, body.get("name"))))
    tags = {name.removeprefix("tag:"): patterns for name, patterns in filters.items() if name.startswith("tag:")}
    return Place(Kind.LOOKUP, instance.address + instance.index, instance, lookup=lookup, tags=tags)
