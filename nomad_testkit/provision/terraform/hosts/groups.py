"""The groups of hosts in a Terraform state, and their names."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from nomad_testkit.provision.terraform.state import Resource, State

_IDS: Mapping[str, str] = {"aws_instance": "id", "aws_spot_instance_request": "spot_instance_id"}
"""The types of single hosts, each with its attribute for the instance's id."""
_MEANINGLESS = re.compile(
    r"|this|main|default|idc|ignore_ami|asg|(auto_?scaling_?)?(group)?|(ec2_?)?(instances?)?|hosts?|machines?|vms?"
)
_NUMBER = re.compile(r"_?\d+$|_[a-f]$")


@dataclass(frozen=True, slots=True)
class Group:
    """Hosts that belong together: those of an auto scaling group, single instances, or those that bear a tag."""

    name: str
    asg_name: str = ""
    instance_ids: tuple[str, ...] = ()
    tag: tuple[str, str] | None = None
    size: int = 0
    """The number of hosts with the tag."""
    output: str = ""
    """The output that names the auto scaling group, if one does."""
    address: str = field(default="", compare=False)
    """That of its first resource; empty if an output names the group."""


def groups_in(state: State, *, besides: Sequence[Group] = ()) -> list[Group]:
    """List the auto scaling groups and the instances of a state, without those of the groups in `besides`.

    The instances of one resource are one group, unless their keys differ in more than a number.
    """
    known = {group.asg_name for group in besides} | {one for group in besides for one in group.instance_ids}
    tags = [group.tag for group in besides if group.tag]
    members: dict[tuple[str, ...], list[Resource]] = {}
    for resource in state.of_type("aws_autoscaling_group", *_IDS):
        if _id(resource) and _id(resource) not in known and not any(tag in _tags(resource) for tag in tags):
            # Each auto scaling group is a group, so its address tells it from its siblings.
            unique = "" if resource.type in _IDS else resource.address
            members.setdefault((*_words(resource), unique), []).append(resource)
    names = _names([key[:-1] for key in members], taken=[group.name for group in besides])
    return [
        Group(name, instance_ids=tuple(map(_id, resources)), address=resources[0].address)
        if resources[0].type in _IDS
        else Group(name, asg_name=_id(resources[0]), address=resources[0].address)
        for name, resources in zip(names, members.values(), strict=True)
    ]


def holders(state: State) -> dict[str, Group]:
    """Return each instance and auto scaling group of a state by its address, as a group without a name."""
    return {
        one.address: Group("", instance_ids=(_id(one),)) if one.type in _IDS else Group("", asg_name=_id(one))
        for one in reversed(state.of_type("aws_autoscaling_group", *_IDS))  # a deposed object follows its successor
        if _id(one)
    }


def _id(resource: Resource) -> str:
    return str(resource.values.get(_IDS.get(resource.type, "name")) or "")


def _tags(resource: Resource) -> set[tuple[str, str]]:
    """Return the tags of a resource's hosts; version 4 of the provider also has a list `tags` for groups."""
    values = resource.values
    if resource.type in _IDS:
        return set((values.get("tags_all") or values.get("tags") or {}).items())
    return {(tag.get("key"), tag.get("value")) for name in ("tag", "tags") for tag in values.get(name) or ()}


def _words(resource: Resource) -> list[str]:
    """List the parts of an address that say what the hosts are, the most specific one last.

    >>> _words(Resource('module.eu.module.pool["GPU-1"]', "aws_instance", "this", 0, {}))
    ['eu', 'pool', 'gpu']
    """
    modules = re.findall(r'module\.([\w-]+)(?:\["((?:[^"\\]|\\.)*)"\])?', resource.module)
    parts = [*(part for module in modules for part in module), resource.name, resource.key]
    words = [re.sub(r"[^a-z0-9]+", "_", part.lower()).strip("_") for part in parts if isinstance(part, str)]
    words = [_NUMBER.sub("", word) if resource.type in _IDS else word for word in words]
    return list(dict.fromkeys(word for word in words if not _MEANINGLESS.fullmatch(word))) or ["hosts"]


def _names(paths: Sequence[Sequence[str]], *, taken: Iterable[str]) -> list[str]:
    """Name each path by its last part that no other has; if there is none, by its last part and a number.

    >>> _names([("nomad_servers", "node"), ("nomad_clients", "node"), ("gpu",), ("gpu",)], taken=["gpu"])
    ['nomad_servers', 'nomad_clients', 'gpu_2', 'gpu_3']
    """
    counts, used, names = Counter(word for path in paths for word in path), set(taken), []
    for path in paths:
        name = stem = next((word for word in reversed(path) if counts[word] == 1), path[-1])
        number = 1
        while name in used:
            number += 1
            name = f"{stem}_{number}"
        used.add(name)
        names.append(name)
    return names
