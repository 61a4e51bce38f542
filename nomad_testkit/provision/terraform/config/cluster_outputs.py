"""The outputs that name groups of a Terraform configuration, and suggest their roles; their names are upstream's."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

ROLES: Mapping[str, tuple[tuple[str, ...], str]] = {
    "consul_servers": (("consul_servers", "servers"), "the Consul servers"),
    "nomad_servers": (("nomad_servers", "servers"), "the Nomad servers"),
    "nomad_clients": (("nomad_clients", "clients"), "the Nomad clients"),
}
"""Each role with the groups that may have it, most specific first, and its description."""


@dataclass(frozen=True, slots=True)
class GroupOutputs:
    """The outputs that identify a group of hosts: the name of its auto scaling group, or its tag."""

    group: str
    asg_name: str = ""
    tag_key: str = ""
    tag_value: str = ""
    num: str = ""

    @property
    def needed(self) -> tuple[str, ...]:
        """The outputs that are required to find its hosts."""
        return (self.asg_name,) if self.asg_name else (self.tag_key, self.tag_value, self.num)


def find_groups(outputs: Iterable[str]) -> dict[str, GroupOutputs]:
    """Return the group of each role; roles without outputs are left out.

    >>> {role: group.group for role, group in find_groups(["asg_name_servers", "asg_name_clients"]).items()}
    {'consul_servers': 'servers', 'nomad_servers': 'servers', 'nomad_clients': 'clients'}
    """
    names = frozenset(outputs)
    by_role = {role: _group(groups, names) for role, (groups, _) in ROLES.items()}
    return {role: group for role, group in by_role.items() if group is not None}


def size_variables(group: str) -> tuple[str, ...]:
    """List the possible names of the variable for a group's size, upstream's first.

    >>> size_variables("servers")
    ('num_servers', 'num_nomad_servers')
    """
    own = f"num_{group}"
    other = f"num_nomad_{group}" if not group.startswith(("nomad_", "consul_")) else f"num_{group.partition('_')[2]}"
    return (own, other) if not group.startswith("consul_") else (own,)


def _group(groups: Sequence[str], names: frozenset[str]) -> GroupOutputs | None:
    for group in groups:
        if f"asg_name_{group}" in names:
            return GroupOutputs(group, asg_name=f"asg_name_{group}", num=_num(group, names))
    for group in groups:
        for key, value in (
            (f"cluster_tag_key_{group}", f"cluster_tag_value_{group}"),
            (f"{group}_cluster_tag_key", f"{group}_cluster_tag_value"),
        ):
            if key in names and value in names and (num := _num(group, names)):
                return GroupOutputs(group, tag_key=key, tag_value=value, num=num)
    return None


def _num(group: str, names: frozenset[str]) -> str:
    return next((name for name in size_variables(group) if name in names), "")
