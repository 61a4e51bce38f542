"""The groups of hosts that a configuration declares, and their roles, as far as its text shows them."""

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.provision.terraform.config.evaluation import Instance, Scope
from nomad_testkit.provision.terraform.config.roles import OTHER, SERVERS, named_by_setting, role_in, words_in

BOUNDS = ("min_size", "desired_capacity", "max_size")
"""The sizes of an auto scaling group, from the smallest to the greatest."""

_SINGLE_HOSTS = ("aws_instance", "aws_spot_instance_request")
_DESCRIBING = re.compile(r"name|name_prefix|cluster_name|tags?|(\w+_)?role|user_data\w*")


@dataclass(frozen=True)
class HostGroup:
    """An auto scaling group, or the instances of one resource."""

    resource: Instance
    sized: Instance
    """The block with its size: the resource, or a call that repeats the module of a single host."""
    argument: str
    """The argument with its size; empty for a single host."""
    size: int | None
    """None if only Terraform can compute it."""
    is_left_out: bool = False
    """Whether nomad_other_hosts names it."""

    @property
    def is_auto_scaling(self) -> bool:
        """Whether it is an auto scaling group."""
        return self.argument in BOUNDS

    @property
    def address(self) -> str:
        """The address of the block with its size."""
        return self.sized.address + (self.sized.index if self.is_auto_scaling else "")

    @property
    def role(self) -> str:
        """The role that its address shows, or else its names, tags and user data; empty if none does."""
        if self.is_left_out:
            return OTHER
        blocks = [self.resource, *_calls(self.resource.scope)]
        texts = [str(value) for one in blocks for name, value in one.block.body.items() if _DESCRIBING.fullmatch(name)]
        if role := role_in(f"{self.address} {self.resource.block.labels[1]}"):
            return role
        # The user data of a client also mentions servers, so only the names of its files count.
        names = [" ".join(re.findall(r"[\w-]+\.(?:sh|tpl|tftpl|ya?ml)\b", text)) or text for text in texts]
        return next(filter(None, (role_in(name) for name in names if "\n" not in name and "\\n" not in name)), "")


def host_groups(root: Scope, other_hosts: Collection[str] = ()) -> list[HostGroup]:
    """List the groups that are not switched off."""
    groups: dict[str, HostGroup] = {}
    for one in root.walk():
        if one.block.kind == "resource" and one.block.labels[0] in (*_SINGLE_HOSTS, "aws_autoscaling_group"):
            group = _group(one)
            groups.setdefault(f"{group.address} {one.block.address}", group)
    left_out = named_by_setting(groups, other_hosts)
    return [replace(group, is_left_out=key in left_out) for key, group in groups.items()]


def with_role(groups: Sequence[HostGroup], role: str) -> list[HostGroup]:
    """Return the groups of a role. Every cluster has servers, so a last group without a role may be theirs."""
    found = [one for one in groups if one.role == role]
    if not found:
        unknown = [one for one in groups if not one.role]
        of_nomad = [one for one in unknown if "nomad" in words_in(one.address)] or unknown
        has_servers = any(one.role == SERVERS for one in groups)
        found = of_nomad if len(of_nomad) == 1 and (role == SERVERS or has_servers) else []
    return [one for one in found if one.size != 0] or found


def number_in(scope: Scope, value: Any) -> int | None:
    """Compute a whole number; None if that fails."""
    with suppress(UnknownError, TypeError, ValueError):
        return int(str(scope.value(value)))
    return None


def _group(resource: Instance) -> HostGroup:
    body = resource.block.body
    if resource.block.labels[0] not in _SINGLE_HOSTS:
        argument = "min_size" if body.get("desired_capacity") is None else "desired_capacity"
        return HostGroup(resource, resource, argument, number_in(resource.scope, body.get(argument)))
    repeated = []
    for one in (resource, *_calls(resource.scope)):
        if argument := next((name for name in ("count", "for_each") if name in one.block.body), ""):
            instances = one.scope.instances(one.block.kind, *one.block.labels)
            # Keys such as "server" and "client" tell groups apart.
            if len({role_in(other.index) for other in instances}) == 1:
                repeated.append(HostGroup(resource, one, argument, len(instances) if one.index else None))
    # Many modules have a switch such as `count = var.create ? 1 : 0`, and their call has the size.
    return next((one for one in repeated if one.size != 1), None) or next(
        iter(repeated[-1:]), HostGroup(resource, resource, "", 1)
    )


def _calls(scope: Scope) -> Iterator[Instance]:
    while scope.call:
        yield scope.call
        scope = scope.call.scope
