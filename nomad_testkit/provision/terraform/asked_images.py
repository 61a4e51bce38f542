"""List the AMI ids and lookups that a configuration has, as far as they are known before a plan."""

import re
from contextlib import suppress
from dataclasses import dataclass, field

from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.provision.terraform.ami_sets.places import Kind, Place, find_places
from nomad_testkit.provision.terraform.config.roles import has_no_agent
from nomad_testkit.provision.terraform.variables.values import Values


@dataclass
class AskedImage:
    """One id or lookup."""

    lookup: Lookup
    places: list[str] = field(default_factory=list)
    """The addresses of the variables, data sources and resources that have it."""
    users: list[str] = field(default_factory=list)
    """Those of the resources that may launch it."""

    @property
    def is_for_agents(self) -> bool:
        """Whether a host of the cluster may boot it, and not only a bastion or the like."""
        return not self.users or not all(map(has_no_agent, self.users))


def asked_images(values: Values) -> list[AskedImage]:
    """List each id and lookup once; of a map of ids, only the items that resources use."""
    places = {place.address: place for place in find_places(values).found}
    found: dict[Lookup, AskedImage] = {}
    untraced = []
    for place in (one for one in places.values() if one.kind is not Kind.VARIABLE):
        origin = places.get(place.source, place)
        if (lookup := _lookup(origin, values)) == Lookup():
            if origin.kind is Kind.RESOURCE:
                untraced.append(place.address)
            continue
        asked, address = found.setdefault(lookup, AskedImage(lookup)), re.sub(r"\[\d+\]$", "", origin.address)
        if address not in asked.places:
            asked.places.append(address)
        if place.kind is Kind.RESOURCE:
            asked.users.append(place.address)
    for asked in found.values():
        asked.users += untraced
    return list(found.values())


def _lookup(place: Place, values: Values) -> Lookup:
    if place.kind is Kind.LOOKUP:
        return place.lookup
    with suppress(UnknownError, LookupError, TypeError):
        if place.instance:
            return Lookup.of_argument(str(place.instance.get(place.argument)))
        value = values.example.variables[str(place.keys[0])]
        for key in place.keys[1:]:
            value = value[key]
        return Lookup.of_argument(str(value))
    return Lookup()
