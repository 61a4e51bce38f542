"""Find the variables for a configuration's AMIs, region, key pair, network and sizes by where their values lead."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.provision.terraform.config.cluster_outputs import ROLES, find_groups
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.origins import ANY, Origin, Path, origins
from nomad_testkit.provision.terraform.config.roles import (
    OTHER,
    kinds_in,
    named_by_setting,
    role_in,
    words_for,
    words_in,
)

_HOSTS = "aws_(instance|spot_instance_request|launch_template|launch_configuration)"


@dataclass(frozen=True, slots=True)
class Kind:
    """The arguments that take one kind of value; each field is a pattern."""

    resources: str
    arguments: str
    of_modules: str = ""
    """The likely names for it among the arguments of a module that is not installed yet."""
    lists: str = ""
    """The arguments that take a list of such values."""


IMAGE = Kind(_HOSTS, "ami|image_id", r"(\w+_)?(ami|ami_id|image_id)")
KEY_PAIR = Kind(_HOSTS, "key_name", r"(\w+_)?key_(pair_)?name")
INSTANCE_TYPE = Kind(_HOSTS, "instance_type", r"(\w+_)?instance_type")
OWN_KEY_PAIR = Kind("aws_key_pair", "key_name")
VPC = Kind(r"aws_\w+", "vpc_id", "vpc_id")
SUBNET = Kind(r"aws_\w+", "subnet_id", "subnet_id", "vpc_zone_identifier|subnets|subnet_ids")
VPCS, SUBNETS = (VPC, Kind("aws_vpc", "id")), (SUBNET, Kind("aws_subnet", "id"))
"""With the lookups by id."""
ZONE = Kind(r"aws_\w+", "availability_zone", "availability_zone", "availability_zones|azs")
_SIZE = Kind("aws_(instance|autoscaling_group)", "count|desired_capacity")
_SIZE_WORDS = {"num", "number", "of", "count", "size", "desired", "capacity", "cluster", "asg", "n"}
_SIZE_WORDS |= {"instance", "instances", "node", "nodes"}


@dataclass(frozen=True, slots=True)
class Use:
    """One argument, with the origins of its value."""

    module: Module
    block: Block
    argument: str
    origins: tuple[Origin, ...]

    @property
    def address(self) -> str:
        """The address of its block."""
        return self.module.prefix + self.block.address


def has_upstream_outputs(configuration: Configuration) -> bool:
    """Return whether a configuration has the outputs of upstream's examples, whose variables then mean the same."""
    return set(ROLES) <= set(find_groups(configuration.outputs))


def uses(root: Module, *kinds: Kind) -> list[Use]:
    """List the arguments of some kinds in all modules."""
    return [use for kind in kinds for module in root.walk() for use in _uses(module, kind)]


def variables_of(found: list[Use]) -> dict[str, list[Path]]:
    """Return the root variables that reach these arguments, each with the paths of the parts that do."""
    paths: dict[str, list[Path]] = {}
    for origin in dict.fromkeys(origin for use in found for origin in use.origins if origin.variable):
        paths.setdefault(origin.variable, []).append(origin.path)
    return paths


def region_uses(root: Module) -> list[Use]:
    """List the `region` arguments of the default AWS providers; one with an alias may be meant for another region.

    Without any, the variables with the usual names stand for them.
    """
    found = [
        Use(module, block, "region", tuple(origins(module, block.body["region"])))
        for module in root.walk()
        for block in module.of_kind("provider")
        if module.provider_source(block.labels[0]) == "hashicorp/aws"
        if "region" in block.body and "alias" not in block.body
    ]
    named = [block for block in root.of_kind("variable") if block.labels[0] in ("aws_region", "region")]
    return found or [Use(root, block, "region", (Origin(block.labels[0]),)) for block in named]


def key_pair_variables(root: Module) -> dict[str, list[Path]]:
    """Return the variables that name an existing key pair for hosts, and not one that the configuration creates."""
    own = variables_of(uses(root, OWN_KEY_PAIR))
    return {name: paths for name, paths in variables_of(uses(root, KEY_PAIR)).items() if name not in own}


def size_variables(configuration: Configuration, role: str, other_hosts: Collection[str] = ()) -> tuple[str, ...]:
    """List the variables for the number of hosts with a role, such as nomad_servers.

    These have usual names, such as ``server_count``, or else set the size of a resource whose name has the role's.
    """
    agent, _, part = role.partition("_")
    other, kind = "consul" if agent == "nomad" else "nomad", part.removesuffix("s")

    def fits(text: str) -> bool:
        return kind in kinds_in(text) and (other not in words_in(text) or agent in words_in(text))

    every = uses(Module.read(configuration.folder), _SIZE)
    left_out = named_by_setting({use.address for use in every}, other_hosts)
    own = [use for use in every if use.address not in left_out and role_in(use.address) != OTHER]
    only_of_others = variables_of(every).keys() - variables_of(own).keys()
    numbers = [name for name, one in configuration.variables.items() if one.may_be_number]
    usual = _SIZE_WORDS | words_for(kind) | {"nomad", "consul"}
    names = [name for name in numbers if fits(name) and words_in(name) <= usual and name not in only_of_others]
    if not names:
        sized = variables_of([use for use in own if fits(use.address)])
        names = [name for name in numbers if () in sized.get(name, ())]
    names = [name for name in names if agent in words_in(name)] or names
    if kind != "server":
        return tuple(names)
    # There may be several pools of clients; but beside `server_count`, a `master_count` is that of something else.
    return tuple([name for name in names if not words_in(name) & words_for(kind) - {kind, part}] or names)


def _uses(module: Module, kind: Kind) -> Iterator[Use]:
    def of(block: Block, body: Mapping[str, Any], singles: str) -> Iterator[Use]:
        for name, value in body.items():
            if re.fullmatch(f"{singles}|{kind.lists}", name):
                path = (ANY,) if re.fullmatch(kind.lists, name) else ()
                yield Use(module, block, name, tuple(origins(module, value, path, owner=body)))

    for block in {(block.kind, block.labels): block for block in module.blocks}.values():
        if block.kind in ("resource", "data") and re.fullmatch(kind.resources, block.labels[0]):
            if block.kind == "resource" or kind.resources != _HOSTS:
                yield from of(block, module.merged(block.kind, *block.labels), kind.arguments)
        elif block.kind == "module" and block.labels[0] not in module.children:
            yield from of(block, module.merged("module", *block.labels), kind.of_modules)
    for file, text in module.unread.items():
        for name, variable in re.findall(
            r"^\s*(\w+)\s*=\s*\"?(?:\$\{)?((?:var|local)\.[\w-]+)\}?\"?\s*$", text, re.MULTILINE
        ):
            yield from of(Block("file", (file,), {}), {name: f"${{{variable}}}"}, f"{kind.arguments}|{kind.of_modules}")
