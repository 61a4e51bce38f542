"""Give the AMIs of a set to the variables, lookups and resources of a run's copy of a configuration.

The copy gets override files, so this works alike on both targets, whatever names and tags the AMIs have.
"""

import json
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import DeployError, ExampleError
from nomad_testkit.events import Progress
from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.nested import with_item
from nomad_testkit.hcl.syntax import expression
from nomad_testkit.provision.terraform.ami_sets.matching import Matching, match
from nomad_testkit.provision.terraform.ami_sets.places import AMI_LOOKUPS, Kind, Place
from nomad_testkit.provision.terraform.config.evaluation import Instance
from nomad_testkit.provision.terraform.config.module_tree import GENERATED
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.targets import remedy_for_ami
from nomad_testkit.targets.base import Target, find_image

OVERRIDE = f"{GENERATED}amis_override.tf"
"""It sorts after the stand-in's override of `name_regex`, and so wins."""
_DECLARATION = f"{GENERATED}amis.tf"
_PREFIX = "nomad_testkit_module"
"""A variable with the address of a module's call, for a module whose calls get different AMIs."""
_ANY_INDEX = r'(\[(\d+|"[^"]*")\])?'


def give_amis(values: Values, given: Mapping[str, Any], copy: Path, target: Target, say: Progress) -> dict[str, Any]:
    """Write the override files into a copy whose modules are installed, and return `given` with the variables' AMIs.

    Raise SettingsError for an unclear match, DeployError for an unknown AMI, and ExampleError for a linked module.
    """
    amis = values.settings.amis
    matching = match(values, amis)
    matching.require_clear(values.example.folder)
    owners = sorted({_owner(target, name, ami) for name, ami in amis.items()})
    variables, changed = {**values.example.variables, **given}, dict(given)
    for place in (place for place in matching.places if place.address in matching.names):
        name = matching.names[place.address]
        if place.kind is Kind.VARIABLE:
            variables = with_item(variables, place.keys, amis[name])
            changed[str(place.keys[0])] = variables[str(place.keys[0])]
        elif place.kind is Kind.RESOURCE:
            through = f", through {place.source}" if matching.names.get(place.source) == name else ""
            say(f"the image under test {name}, {amis[name]}, goes into {place.address}{through}")
    for file, text in override_files(matching, amis, owners).items():
        if not file.resolve().is_relative_to(copy.resolve()):
            raise ExampleError(f"{file.parent} has an absolute source, so its AMIs cannot be set; use a relative one")
        write_private(file, text)
    return changed


def _owner(target: Target, name: str, ami: str) -> str:
    if (image := find_image(target.client("ec2"), ami)) is None:
        raise DeployError(f"found no AMI {ami} for {name} in {target.region}{remedy_for_ami(target, ami)}")
    return str(image.get("OwnerId") or "self")


def override_files(matching: Matching, amis: Mapping[str, str], owners: Sequence[str]) -> dict[Path, str]:
    """Return the files that give lookups and resources their AMIs."""
    blocks: dict[tuple[Path, str], list[Place]] = defaultdict(list)
    for place in matching.places:
        if place.instance is not None and place.instance.block.kind != "module":
            blocks[place.instance.scope.module.folder, place.instance.block.address].append(place)
    files = _Files({address: amis[name] for address, name in matching.names.items()})
    variables = {place.address for place in matching.places if place.kind is Kind.VARIABLE}
    for places in blocks.values():
        names = [matching.names.get(place.address) for place in places]
        if places[0].kind is Kind.LOOKUP:
            # One that also finds other images stays as it is; so does a parameter. Their resources get the AMIs.
            if all(names) and _instance(places[0]).block.labels[0] in AMI_LOOKUPS:
                files.add_lookup(places, owners)
        elif any(
            name and not (place.source in variables and matching.names.get(place.source) == name)
            for place, name in zip(places, names, strict=True)
        ):
            files.add_resource(places)
    return {file: "".join(blocks) for file, blocks in files.blocks.items()}


@dataclass
class _Files:
    amis: Mapping[str, str]
    """By the address of a place."""
    blocks: dict[Path, dict[str, None]] = field(default_factory=lambda: defaultdict(dict))
    """The blocks of each file, each of them once."""

    def add_lookup(self, places: Sequence[Place], owners: Sequence[str]) -> None:
        instance = _instance(places[0])
        lines = [f"owners = {json.dumps(owners)}", "name_regex = null", "executable_users = null", "filter {"]
        lines += ['  name = "image-id"', f"  values = [{self._choice(places, 'null')}]", "}"]
        self._override(instance, lines)

    def add_resource(self, places: Sequence[Place]) -> None:
        instance, argument = _instance(places[0]), places[0].argument
        self._override(instance, [f"{argument} = {self._choice(places, expression(instance.block.body[argument]))}"])

    def _override(self, instance: Instance, lines: Sequence[str]) -> None:
        header = " ".join([instance.block.kind, *map(json.dumps, instance.block.labels)])
        body = "".join(f"  {line}\n" for line in lines)
        self.blocks[instance.scope.module.folder / OVERRIDE][f"{header} {{\n{body}}}\n"] = None

    def _choice(self, places: Sequence[Place], otherwise: str) -> str:
        """Return an expression for the AMI of each instance of one block."""
        amis = [self.amis.get(place.address) for place in places]
        if len(set(amis)) == 1:
            return json.dumps(amis[0])
        table = {}
        for place, ami in zip(places, amis, strict=True):
            instance = _instance(place)
            self._pass_prefix(instance)
            # Only the first instances of a large `count` are listed.
            siblings = (one for one in places if _instance(one).address == instance.address)
            alike = all(self.amis.get(one.address) == ami for one in siblings)
            if ami:
                table[f"^{_pattern(instance, any_index=alike)}$"] = ami
        address = f'"{_address(_instance(places[0]))}"'
        found = f"[for pattern, ami in {json.dumps(table)} : ami if can(regex(pattern, {address}))]"
        return f"concat({found}, [({otherwise})])[0]"

    def _pass_prefix(self, instance: Instance) -> None:
        """Let each module on the way to an instance know the address of its call."""
        while (call := instance.scope.call) is not None:
            declaration = f'variable "{_PREFIX}" {{\n  default = ""\n}}\n'
            self.blocks[instance.scope.module.folder / _DECLARATION][declaration] = None
            self._override(call, [f'{_PREFIX} = "{_address(call)}."'])
            instance = call


def _instance(place: Place) -> Instance:
    assert place.instance is not None, "only a variable has none"
    return place.instance


def _address(instance: Instance) -> str:
    """Return a template by which Terraform computes the address of each instance of a block."""
    prefix, index = f"${{var.{_PREFIX}}}" if instance.scope.call else "", ""
    if "for_each" in instance.block.body:
        index = "[${jsonencode(each.key)}]"
    elif "count" in instance.block.body:
        index = "[${count.index}]"
    return prefix + instance.block.address + index


def _pattern(instance: Instance, *, any_index: bool = False) -> str:
    """Return a regular expression for the address of an instance; an index that is not known may be any."""
    prefix = rf"{_pattern(instance.scope.call)}\." if instance.scope.call else ""
    index = _escaped(instance.index) if instance.index and not any_index else _ANY_INDEX
    return prefix + _escaped(instance.block.address) + index


def _escaped(text: str) -> str:
    return re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", text)
