"""Decide which AMI of a set each place of a configuration gets.

The setting `ami_for` decides first. Then a lookup gets the AMI that it would find in production, by the name and tags
in the template. Then the words in the names decide. A resource follows its variable or lookup, if that has an AMI.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.errors import SettingsError, near_miss
from nomad_testkit.provision.terraform.account.first_stage import covers
from nomad_testkit.provision.terraform.ami_sets.places import Kind, Place, find_places
from nomad_testkit.provision.terraform.ami_sets.words import AGENTS, ROLES, named_in, words_of
from nomad_testkit.provision.terraform.config.roles import has_no_agent
from nomad_testkit.provision.terraform.variables.values import Values

KEY = "nomad_ami_for"
NONE = "none"
"""Instead of a name in the setting `ami_for`: the place keeps what the configuration gives it."""
_TO_FILL_IN = "REPLACE_ME"
_OF_CLUSTER = AGENTS | ROLES | {"node", "nodes", "agent", "agents", "cluster"}


@dataclass
class Matching:
    """The AMIs of a set in one configuration."""

    places: list[Place]
    is_complete: bool
    """Whether all places are known; see `Places`."""
    undecided: dict[str, list[str]] = field(default_factory=dict)
    """The resources that several AMIs fit, or none, each with those that do."""
    names: dict[str, str] = field(default_factory=dict)
    """By the address of a place, the name of its AMI."""
    problems: list[str] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    """Values for the setting `ami_for` that would solve the problems."""

    def require_clear(self, subject: object) -> None:
        """Raise SettingsError with the problems and the lines to paste."""
        if not self.problems:
            return
        text = f"{subject}: cannot tell which hosts get which AMI:" + "".join(f"\n  - {one}" for one in self.problems)
        if self.lines:
            text += f"\nCheck these lines, and add them to pytest.ini; PLACE={NONE} leaves a place as it is:\n\n{KEY} ="
            text += "".join(f"\n    {line}" for line in self.lines)
        raise SettingsError(text)


def match(values: Values, names: Collection[str]) -> Matching:
    """Match the AMIs with these names to a configuration. Raise SettingsError for a wrong value of `ami_for`."""
    places = find_places(values)
    known = [plain(place.address) for place in places.found]
    matcher = _Matcher(places.found, list(names), values.settings.ami_labels, {})
    for written, name in values.settings.ami_for.items():
        source = values.settings.source(f"ami_for {written}")
        if name not in (*names, NONE):
            raise SettingsError(f"{source}: found no AMI {name} for {written}; {near_miss(name, [*names, NONE])}")
        if places.is_complete and not any(covers(plain(written), address) for address in known):
            raise SettingsError(f"{source}: found no place {written} that takes an AMI; {near_miss(written, known)}")
        matcher.explicit[plain(written)] = name
    return matcher.matching(is_complete=places.is_complete)


def found_by(place: Place, labels: Mapping[str, Mapping[str, str]]) -> list[str]:
    """List the builds whose AMI a lookup would find in production."""
    if not (place.lookup.is_by_name or place.tags) or place.lookup.is_of_vendor:
        return []
    return [name for name, own in labels.items() if _finds(place, own)]


def _finds(place: Place, labels: Mapping[str, str]) -> bool:
    if place.lookup.is_by_name and not ("name" in labels and place.lookup.accepts_name(labels["name"])):
        return False
    return all(
        f"tag:{key}" in labels and Lookup(names=tuple(patterns)).accepts_name(labels[f"tag:{key}"])
        for key, patterns in place.tags.items()
    )


def plain(address: str) -> str:
    """Return an address without its quotes, which a shell would remove.

    >>> plain('data.aws_ami.role["server"]')
    'data.aws_ami.role[server]'
    """
    return address.replace('"', "")


@dataclass
class _Matcher:
    places: list[Place]
    names: list[str]
    labels: Mapping[str, Mapping[str, str]]
    explicit: dict[str, str]

    def matching(self, *, is_complete: bool) -> Matching:
        result = Matching(self.places, is_complete)
        sources = {place.address: place for place in self.places if place.kind is not Kind.RESOURCE}
        fits = {address: self._of_source(place) for address, place in sources.items()}
        undecided = result.undecided
        for place in (place for place in self.places if place.kind is Kind.RESOURCE):
            source = sources.get(place.source)
            fits[place.address] = self._of_resource(place, source, fits.get(place.source, []))
            if len(fits[place.address]) != 1:
                undecided[place.address] = fits[place.address]
        for address in sources:
            of_users = [fits[place.address] for place in self.places if place.source == address]
            # It needs a value even if its resources get different AMIs, which they then get directly.
            if len(fits[address]) != 1 and of_users and all(len(one) == 1 and one != [NONE] for one in of_users):
                fits[address] = of_users[0]
        result.names = {address: one[0] for address, one in fits.items() if len(one) == 1 and one != [NONE]}
        for address, candidates in undecided.items():
            found = f"fits {' and '.join(candidates)}" if candidates else f"fits none of {', '.join(self.names)}"
            result.problems.append(f"{address} {found}")
            result.lines.append(f"{plain(address)}={self._guess(address, candidates or self.names, result)}")
        if is_complete:
            self._report_unused(result, {name for candidates in undecided.values() for name in candidates})
        return result

    def _guess(self, address: str, candidates: Sequence[str], result: Matching) -> str:
        """Suggest an AMI for a place: the one that its name mentions, or else one that has no place yet."""
        taken = {*result.names.values(), *(line.rpartition("=")[2] for line in result.lines)}
        present = words_of(address)
        return min(candidates, key=lambda name: (-len(words_of(name) & present), name in taken))

    def _report_unused(self, result: Matching, undecided: Collection[str]) -> None:
        free = [one.address for one in self.places if one.kind is Kind.RESOURCE and one.address not in result.names]
        for name in self.names:
            if name in result.names.values() or name in undecided:
                continue
            if any(line.endswith(f"={name}") for line in result.lines):
                continue
            every = ", ".join(plain(place.address) for place in self.places) or "none"
            result.problems.append(
                f"the AMI {name} fits no lookup, variable or resource (found {every}); give it one, or leave it out"
            )
            open_ = [one for one in free if not any(line.startswith(f"{plain(one)}=") for line in result.lines)]
            likely = [one for one in open_ if named_in(one, [name])] or open_
            if self.places:
                result.lines.append(f"{plain(likely[0]) if likely else _TO_FILL_IN}={name}")

    def _explicit(self, place: Place) -> list[str]:
        covering = [written for written in self.explicit if covers(written, plain(place.address))]
        return [self.explicit[max(covering, key=len)]] if covering else []

    def _of_source(self, place: Place) -> list[str]:
        """List the AMIs that fit a variable or lookup."""
        if explicit := self._explicit(place):
            return explicit
        if place.lookup.is_of_vendor:
            return [NONE]
        labels = {name: self.labels[name] for name in self.names if name in self.labels}
        return found_by(place, labels) or named_in(place.criteria, self.names) or self._by_address(place)

    def _of_resource(self, place: Place, source: Place | None, of_source: list[str]) -> list[str]:
        """List the AMIs that fit a resource; NONE alone if it is not meant to get any."""
        if explicit := self._explicit(place):
            return explicit
        # A lookup that finds several AMIs gives all of its resources the newest, whatever they are called.
        if len(of_source) == 1 or (source and len(found_by(source, self.labels)) > 1):
            return of_source
        if own := self._by_address(place):
            return own
        text = f"{place.address} {place.source}"
        if has_no_agent(place.address):
            return [NONE]
        if of_source:
            return of_source
        # Whatever has neither a name nor a variable in common with the cluster, such as a database, keeps its image.
        peers = [one for one in self.places if place.source and one.source == place.source]
        is_shared = any(self._by_address(one) for one in peers)
        return [] if is_shared or words_of(text) & _OF_CLUSTER else [NONE]

    def _by_address(self, place: Place) -> list[str]:
        return named_in(re.sub(r"\baws_\w+\.", "", place.address), self.names)
