"""Pair the groups of two records. A group is its Terraform address; its name may change when another is added."""

import re
from collections.abc import Callable, Mapping

from nomad_testkit.baseline.record import CONFIGURATION, SUITES, Group, Identity, Record


def partners_of(old: Record, new: Record, view: str = "") -> dict[str, str]:
    """Map the new record's groups to the old one's; those of a view, or else those of the hosts."""
    before: Mapping[str, Group] = old.views[view] if view else old.groups
    now: Mapping[str, Group] = new.views[view] if view else new.groups
    partners: dict[str, str] = {}

    def pair(is_same: Callable[[str, str], bool]) -> None:
        """Pair the free groups that have only each other."""
        free = before.keys() - partners.values()
        pairs = [(one, other) for one in now.keys() - partners.keys() for other in free if is_same(one, other)]
        names, earlier = [one for one, _ in pairs], [other for _, other in pairs]
        partners.update((one, other) for one, other in pairs if names.count(one) == earlier.count(other) == 1)

    def has_address(name: str, other: str) -> bool:
        return _has_address_of(old, other, new.identities.get(name, Identity()))

    pair(lambda name, other: name == other and has_address(name, other))
    pair(has_address)
    # These have no address, or have got another without a `moved` block, which the upgrade's plan judges.
    pair(lambda name, other: name == other)
    pair(lambda name, other: SUITES not in (name, other) and now[name].roles == before[other].roles)
    return partners


def could_be_called(address: str, name: str) -> bool:
    """Return whether a short name is a part of an address, as each one is.

    >>> [could_be_called('module.pool["GPU-1"].aws_instance.node2', name) for name in ("gpu_1", "node", "gp")]
    [True, True, False]
    """
    parts = [re.sub(r"[^a-z0-9]+", "_", part.lower()).strip("_") for part in re.findall(r'"[^"]*"|[\w-]+', address)]
    return any(name in (part, re.sub(r"_?\d+$|_[a-f]$", "", part)) for part in parts)


def without_first_index(address: str) -> str:
    """Terraform moves a block's only instance by itself if the block gets a `count`, or loses it."""
    return address.replace("[0]", "")


def _has_address_of(old: Record, name: str, identity: Identity) -> bool:
    addresses = {*identity.addresses, *identity.moved_from}
    if name in old.identities:
        return not addresses.isdisjoint(old.identities[name].addresses)
    # Releases 0.7 and 0.8 have recorded all resources, but not which of them a group was named after.
    sections = [section for group in old.views.get(CONFIGURATION, {}).values() for section in group.sections]
    existing = addresses & {without_first_index(section.partition(" ")[2]) for section in sections}
    return any(could_be_called(address, name) for address in existing)
