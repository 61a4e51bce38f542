"""The values that a run gives to a configuration's variables: its image, region, key pair, network and unique names."""

import functools
import itertools
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from nomad_testkit.downloads.source_images.mapping import is_mapped
from nomad_testkit.provision.terraform.config.origins import ANY, UNKNOWN, Path, parts
from nomad_testkit.provision.terraform.config.roles import has_no_agent
from nomad_testkit.provision.terraform.variables import inputs
from nomad_testkit.targets.aws.target import AwsTarget
from nomad_testkit.targets.base import Target, find_image, offering
from nomad_testkit.targets.network import REGION, Network, address_blocks
lazy from nomad_testkit.provision.terraform.config.module_tree import Module
lazy from nomad_testkit.provision.terraform.example import TerraformExample
lazy from nomad_testkit.settings import Settings

_NAMES = ("cluster_name", "nomad_cluster_name", "consul_cluster_name")
_LISTS = ("allowed_inbound_cidr_blocks", "allowed_ssh_cidr_blocks")
_WELL_KNOWN = ("nomad_testkit_run", "aws_region", "region", *_NAMES, "cluster_tag_value", "ssh_key_name", *_LISTS)
_LIST = re.compile(r"(list|set)(\((string|any)\))?|")
Variables = Mapping[str, list[Path]]


def key_pair_name(run_id: str) -> str:
    """Return the name of a run's key pair."""
    return f"nomad-testkit-{run_id}"


@dataclass(frozen=True)
class Values:
    """Decides the values for one example, whose modules are `root`. What the user gives by name always stays."""

    example: TerraformExample
    root: Module
    settings: Settings
    embedded: bool

    @functools.cached_property
    def upstream(self) -> bool:
        """Whether it has upstream's outputs, so that its variables have upstream's meanings too."""
        return inputs.has_upstream_outputs(self.example.configuration)

    @functools.cached_property
    def image_uses(self) -> list[inputs.Use]:
        """The arguments that take an AMI."""
        return inputs.uses(self.root, inputs.IMAGE)

    @functools.cached_property
    def image_variables(self) -> Variables:
        """The variables that hold AMIs."""
        named = self.example.configuration.variables.get("ami_id")
        by_name: Variables = {"ami_id": [()]} if named and named.primitive else {}
        return {**by_name, **inputs.variables_of(self.image_uses)}

    @property
    def chosen_image(self) -> str | None:
        """The AMI that the user has chosen for this run."""
        given = self.example.given.get("ami_id")
        return self.settings.ami or (given if given and isinstance(given, str) else None)

    def supplied(self) -> set[str]:
        """Return the required variables that need no value from the user."""
        images = self.image_variables if self.embedded or self.chosen_image or self.settings.amis else {}
        traced = (images, self._region_variables, inputs.key_pair_variables(self.root))
        whole = {name for variables in traced for name, paths in variables.items() if () in paths}
        return {*whole, *filter(self._takes_suggestion, _WELL_KNOWN), *self._open_network}

    def suggested(self, run_id: str, target: Target) -> dict[str, Any]:
        """Return the values for variables of well-known names, which beat only their defaults.

        With the same tag, concurrent clusters would join each other. The names are short: the AWS provider limits a
        role's prefix to 38 characters, and other configurations name load balancers after them, which have 32.
        """
        tag = str(self.example.variables.get("cluster_tag_value") or "auto-join")
        unique = run_id if self.upstream else run_id[-6:]
        values = {
            "nomad_testkit_run": run_id,
            "aws_region": target.region,
            "region": target.region,
            "cluster_name": f"nomad-{unique}",
            "nomad_cluster_name": f"nomad-{unique}",
            "consul_cluster_name": f"consul-{unique}",
            "cluster_tag_value": f"{tag}-{run_id}",
            "ssh_key_name": key_pair_name(run_id),
            "allowed_inbound_cidr_blocks": [*address_blocks(_network_of(target).subnets), *target.inbound_cidrs],
            "allowed_ssh_cidr_blocks": list(target.inbound_cidrs),
        }
        return {name: value for name, value in values.items() if self._takes_suggestion(name)}

    def chosen_by_run(self, names: Iterable[str]) -> set[str]:
        """Return those of these well-known names that get the run's value, because the user has set none."""
        return set(filter(self._takes_suggestion, names)) - {*self.example.assigned, *self.example.given}

    def regions(self, region: str) -> dict[str, Any]:
        """Return the values that put the configuration into a region.

        In an account, a region in a tfvars file gives way only to the setting, not to boto3's default.
        """
        insists = self.embedded or self.settings.source("region") != "default"

        def choose(name: str, old: Any) -> Any:
            is_region = not old or REGION.fullmatch(str(old))
            return region if is_region and (insists or name not in self.example.assigned) else old

        return self._changed(self._region_variables, choose)

    def images(self, target: Target) -> dict[str, Any]:
        """Return the values that give the hosts the image under test."""
        image = self.chosen_image or target.own_image
        exists = functools.cache(
            lambda old: not self.embedded or is_mapped(old, self.settings) or _has_image(target, old)
        )
        # With another origin, an empty value selects a lookup.
        beside_lookup = inputs.variables_of([use for use in self.image_uses if UNKNOWN in use.origins])
        wants_lookups = self.settings.source_required and not self.chosen_image

        def choose(name: str, old: Any) -> Any:
            spared = self._is_for_other_hosts(name)
            if not old and wants_lookups and name in beside_lookup and self._is_optional(name):
                return old
            if not old:
                stays = name != "ami_id" and self._is_optional(name) and (spared or self._is_a_switch(name))
                return old if stays else image
            return old if (spared or not self.chosen_image) and exists(str(old)) else image

        return self._changed(self.image_variables, choose, target.region) if image else {}

    def agent_image_variables(self) -> list[str]:
        """List the variables whose whole value is the AMI of hosts with agents."""
        whole = [name for name, paths in self.image_variables.items() if () in paths]
        return [name for name in whole if not self._is_for_other_hosts(name)]

    def without_image_variable(self) -> list[inputs.Use]:
        """List the arguments of resources that need the chosen image, and that no variable reaches."""
        if not self.chosen_image or "ami_id" in self.image_variables:
            return []
        found = [use for use in self.image_uses if use.block.kind == "resource" and not has_no_agent(use.address)]
        return [use for use in found if not any(origin.variable for origin in use.origins)]

    def key_pairs(self, run_id: str, target: Target) -> dict[str, Any]:
        """Return the values that give the hosts the run's key pair, where they would have none that exists."""
        uses = inputs.uses(self.root, inputs.KEY_PAIR)
        # With another origin, an empty value may select a key pair that the configuration creates.
        shared = inputs.variables_of([use for use in uses if len(use.origins) > 1])

        def choose(name: str, old: Any) -> Any:
            if not old:
                stays = self._is_optional(name) and (self.upstream or name in shared or self._is_a_switch(name))
                return old if stays else key_pair_name(run_id)
            exists = not self.embedded or _exists(target, "key_pairs", "key-name", old)
            return old if exists else key_pair_name(run_id)

        return self._changed(inputs.key_pair_variables(self.root), choose)

    def network(self, target: Target) -> dict[str, Any]:
        """Return the target's VPC and subnets for variables without a value, or with ids that only AWS has."""
        vpcs, subnets = self._network_variables
        if not (vpcs or subnets):
            return {}
        network, instead = _network_of(target), self._network_substitute(target)
        if self._open_network and not self.embedded:
            network = offering(target.client("ec2"), network, self._instance_types())
        ids = [subnet.subnet_id for subnet in network.subnets]
        values = self._changed({**vpcs, **subnets}, lambda _, old: instead(old) if isinstance(old, str) else old)
        for name in self._open_network:
            values[name] = network.vpc_id if name in vpcs else ids[0] if () in subnets[name] else ids
        return values

    def _instance_types(self) -> list[str]:
        """List the instance types of the hosts, as far as literals and variables tell."""
        found: list[Any] = []
        for origin in (origin for use in inputs.uses(self.root, inputs.INSTANCE_TYPE) for origin in use.origins):
            value = self.example.variables.get(origin.variable)
            found += parts(value, origin.path) if origin.variable else [origin.literal]
        return sorted({name for name in found if name and isinstance(name, str)})

    def literal_network(self, target: Target) -> dict[str, str]:
        """Return the target's VPC or subnet for each id that is written into the configuration, and only AWS has."""
        uses = inputs.uses(self.root, *inputs.VPCS, *inputs.SUBNETS)
        found = (origin.literal for use in uses for origin in use.origins)
        ids = [text for text in dict.fromkeys(found) if text and text.startswith(("vpc-", "subnet-"))]
        if not (ids and self.embedded):
            return {}
        instead = self._network_substitute(target)
        return {old: instead(old) for old in ids if instead(old) != old}

    def _network_substitute(self, target: Target) -> Callable[[str], str]:
        """Return a function that replaces an id which only AWS has; different subnets get different zones."""
        network = target.network()
        ids = [subnet.subnet_id for subnet in network.subnets]
        turns = itertools.cycle(ids)

        @functools.cache
        def instead(old: str) -> str:
            kind = old.partition("-")[0]
            if kind not in ("vpc", "subnet") or not self.embedded or _exists(target, f"{kind}s", f"{kind}-id", old):
                return old
            return network.vpc_id if kind == "vpc" else next(turns)

        return instead

    @functools.cached_property
    def _region_variables(self) -> Variables:
        return inputs.variables_of(inputs.region_uses(self.root))

    @functools.cached_property
    def _network_variables(self) -> tuple[Variables, Variables]:
        vpcs = inputs.variables_of(inputs.uses(self.root, *inputs.VPCS))
        subnets = inputs.variables_of(inputs.uses(self.root, *inputs.SUBNETS))
        return vpcs, subnets

    @property
    def _open_network(self) -> list[str]:
        """The required variables for a VPC and subnets, unless the user has set one of them: they must fit together."""
        vpcs, subnets = self._network_variables
        declared, variables = self.example.configuration.variables, {**vpcs, **subnets}
        if any(re.search(r"\b(vpc|subnet)-", str(self.example.variables.get(name))) for name in variables):
            return []
        return [
            name
            for name, paths in variables.items()
            if name in declared and not self._is_optional(name)
            if () in paths or (name not in vpcs and (ANY,) in paths and _LIST.fullmatch(declared[name].type))
        ]

    def _takes_suggestion(self, name: str) -> bool:
        """Return whether a variable of a well-known name also has its meaning; elsewhere `region` may be Nomad's."""
        variable = self.example.configuration.variables.get(name)
        if variable is None or self.upstream or not variable.parsed:
            return variable is not None
        if name in _LISTS:
            fits = bool(_LIST.fullmatch(variable.type)) and isinstance(variable.default, list | None)
        else:
            fits = variable.type in ("", "string") and isinstance(variable.default, str | None)
        if variable.required or not fits:
            return fits and not (variable.validated and name in _NAMES)
        if name.endswith("region"):
            return bool(REGION.fullmatch(variable.default or ""))
        return not variable.validated and name != "ssh_key_name"

    def _is_for_other_hosts(self, name: str) -> bool:
        """Return whether an AMI variable is for hosts without agents, or one that upstream's `ami_id` is beside."""
        addresses = [use.address for use in self.image_uses if name in inputs.variables_of([use])]
        beside = self.upstream and name != "ami_id" and "ami_id" in self.image_variables
        return beside or bool(has_no_agent(name)) or (bool(addresses) and all(map(has_no_agent, addresses)))

    def _is_optional(self, name: str) -> bool:
        return not self.example.configuration.variables[name].required or name in self.example.assigned

    def _is_a_switch(self, name: str) -> bool:
        """Return whether a variable enables the block that uses it, as in ``count = var.gpu_ami == "" ? 0 : 1``."""
        reference = re.compile(rf"\bvar\.{name}\b(?![.\[])")
        blocks = [block for block in self.root.blocks if block.kind in ("resource", "module")]
        users = ({key for key, value in block.body.items() if reference.search(str(value))} for block in blocks)
        return any(arguments > {"count"} for arguments in users)

    def _changed(self, variables: Variables, choose: Callable[[str, Any], Any], region: str = "") -> dict[str, Any]:
        """Return the new values of these variables; `choose` gets a name with the value at each of its paths."""
        changed = {}
        for name, paths in variables.items():
            if name in self.example.configuration.variables and name not in self.example.given:
                new = old = self.example.variables.get(name)
                for path in paths:
                    new = _replaced(new, path, functools.partial(choose, name), region)
                if new != old:
                    changed[name] = new
        return changed


def _replaced(value: Any, path: Path, choose: Callable[[Any], Any], region: str) -> Any:
    """Replace the parts of a value at a path; a map by regions also gets an item for `region`."""
    if not path:
        return value if isinstance(value, list | dict) else choose(value)
    if isinstance(value, list):
        return [_replaced(item, path[1:], choose, region) for item in value]
    if not isinstance(value, dict):
        return value
    keys = list(value) if path[0] == ANY else [path[0]]
    if region and path == (ANY,) and value and all(map(REGION.fullmatch, value)):
        keys.append(region)
    items = {key: _replaced(value.get(key), path[1:], choose, region) for key in keys}
    return value | {key: item for key, item in items.items() if item is not None}


def _network_of(target: Target) -> Network:
    """Return the target's network; behind a jump host, a configuration's hosts may well have no public addresses."""
    return target.network(public=None) if isinstance(target, AwsTarget) and target.has_jump_host else target.network()


def _has_image(target: Target, image_id: str) -> bool:
    return image_id.startswith("ami-") and find_image(target.client("ec2"), image_id) is not None


def _exists(target: Target, kinds: str, name: str, value: object) -> bool:
    answer = getattr(target.client("ec2"), f"describe_{kinds}")(Filters=[{"Name": name, "Values": [str(value)]}])
    return bool(answer[kinds.title().replace("_", "")])
