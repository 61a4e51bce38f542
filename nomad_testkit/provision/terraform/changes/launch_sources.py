"""Whether a later change of a configuration would reach the hosts that its groups launch. Nothing here does I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.provision.terraform.changes.ignored_changes import (
    CONFIGURATION,
    GROUP,
    TEMPLATE,
    VERSIONS,
    ignored_arguments,
)
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Instance, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.planned import strings_in, values_at, without_indices
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.targets.aws.scaling_groups import DEFAULT, LATEST

_ALIASES = {"latest_version": LATEST, "default_version": DEFAULT}
_SOURCES = ("launch_template", "mixed_instances_policy", "launch_configuration")


@dataclass(frozen=True)
class LaunchSource:
    """How one auto scaling group gets the settings of its new hosts."""

    asg_name: str
    is_managed: bool = True
    """Whether the configuration has its launch template or launch configuration too."""
    stuck_on: str = ""
    """The version of its launch template that it would keep after a change; empty if it follows, or may follow."""
    ignored: Mapping[str, set[str]] = field(default_factory=dict)
    """The other arguments for new hosts whose changes are ignored, by the address of their resource."""
    is_suspended: bool = False
    """Whether its process Launch is suspended."""

    @property
    def ignored_arguments(self) -> set[str]:
        """Those of all its resources."""
        return {name for names in self.ignored.values() for name in names}


class _VersionScope(Scope):
    """Evaluates a reference to a version of a launch template to the alias of that version."""

    def step(self, value: Any, key: Any) -> Any:
        if isinstance(value, Instance) and value.block.labels[0] == TEMPLATE and key in _ALIASES:
            return _ALIASES[key]
        return super().step(value, key)


def launch_sources(state: State, root: Module, variables: Mapping[str, Any]) -> dict[str, LaunchSource]:
    """Describe each auto scaling group of an applied configuration, by its address."""
    instances = list(_VersionScope(root, Inputs(variables, {})).walk())
    written = {without_indices(one.address): one for one in instances}  # for keys that only a plan knows
    written |= {one.address + one.index: one for one in instances}
    return {group.address: _source(group, state, written) for group in state.of_type(GROUP)}


def templates_of(group: Resource, state: State) -> list[Resource]:
    """List the launch templates and launch configurations of a state that a group uses."""
    used = set(strings_in([group.values.get(name) for name in _SOURCES]))
    return [one for one in state.of_type(TEMPLATE, CONFIGURATION) if one.values.get("id") in used]


def _source(group: Resource, state: State, written: Mapping[str, Instance]) -> LaunchSource:
    def code_of(resource: Resource) -> Instance | None:
        return written.get(resource.address) or written.get(without_indices(resource.address))

    templates = templates_of(group, state)
    ignored = {one.address: ignored_arguments(code.block) for one in (group, *templates) if (code := code_of(one))}
    version = _version(group, code_of(group)) if any(one.type == TEMPLATE for one in templates) else LATEST
    moves_default = any(one.values.get("update_default_version") for one in templates)
    follows = version == LATEST or (version == DEFAULT and moves_default)
    in_use = {name for name in _SOURCES if group.values.get(name)} | {"tag"}
    of_group = ignored.get(group.address, set()).difference(VERSIONS)
    ignored[group.address] = {name for name in of_group if name.partition(".")[0] in in_use}
    return LaunchSource(
        group.values["name"],
        is_managed=bool(templates),
        stuck_on="" if follows else version,
        ignored=ignored,
        is_suspended="Launch" in (group.values.get("suspended_processes") or ()),
    )


def _version(group: Resource, code: Instance | None) -> str:
    """Return the alias that a group's version follows, or else its number; LATEST if that cannot be told."""
    applied = {path: str(version) for path in VERSIONS for version in values_at(group.values, path)}
    if not applied:
        return DEFAULT
    path, version = applied.popitem()
    if not version.isdecimal() or (code and path in ignored_arguments(code.block)):
        return version
    if code is None:
        return LATEST
    try:
        values = [code.scope.value(block.body.get("version")) for block in _blocks(code.block, path.split(".")[:-1])]
    except UnknownError:
        return LATEST
    return next((alias for alias in (LATEST, DEFAULT) if alias in values), version if values else LATEST)


def _blocks(block: Block, path: list[str]) -> list[Block]:
    """List the static and dynamic blocks at a path."""
    if not path:
        return [block]
    generated = [content for dynamic in block.dynamic(path[0]) for content in dynamic.nested("content")]
    return [found for inner in (*block.nested(path[0]), *generated) for found in _blocks(inner, path[1:])]
