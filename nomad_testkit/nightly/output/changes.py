"""The changes of a night as a reviewer reads them. Differences share an entry only if they are about the same thing."""

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from nomad_testkit.baseline.difference import Difference, statements
from nomad_testkit.baseline.partners import without_first_index
from nomad_testkit.baseline.record import CONFIG, JOB_SPECS, UNIT, UNITS
from nomad_testkit.baseline.sentences import diff_lines, heading_of, hosts_among
from nomad_testkit.baseline.sources.agents import VERSION
from nomad_testkit.baseline.views.files import MODES, OTHER_FILES, PROGRAMS, WRITERS
from nomad_testkit.baseline.views.resources import MOVED, RESOURCE, type_of
from nomad_testkit.baseline.views.settings import SETTINGS
from nomad_testkit.nightly.differences import IMAGE_FILES, PACKAGES
from nomad_testkit.nightly.output.origins import Origin, origin_of
from nomad_testkit.words import counted, short_list

_UNIT_FILE = re.compile(r".*/systemd/system/(?:[^/]+\.wants/)?([^/]+\.(?:service|timer|socket|mount|path))(?:\.d/.*)?")
_MOST_PACKAGES, _MOST_PATHS, _MOST_MOVES = 4, 4, 2
"""More share one entry, as after a dist-upgrade or the renaming of a module."""


@dataclass(frozen=True)
class Change:
    """One entry, and the differences that it prints or counts."""

    title: str
    lines: tuple[str, ...]
    differences: tuple[Difference, ...]

    @property
    def is_incidental(self) -> bool:
        """Whether it is of packages, or of files of the AMI without a line to show, as an update brings many."""
        is_of_image = all(one.section in (PACKAGES, IMAGE_FILES) for one in self.differences)
        has_lines = any(line.lstrip().startswith(("+ ", "- ")) for line in self.lines)
        return is_of_image and not has_lines and _thing_of(self.differences[0])[0] != UNIT

    @property
    def is_edit(self) -> bool:
        """Whether it is something that the team has written."""
        return not self.is_incidental and origin_of(self.differences[0]) != Origin.EFFECT


def changes_of(differences: Sequence[Difference], replaced: Collection[str] = ()) -> list[Change]:
    """Return an entry for each thing that has changed: the team's edits, then the rest of the AMI, then effects.

    `replaced` are the addresses of the resources that the upgrade's plan replaces.
    """
    things: dict[tuple[str, str], list[Difference]] = {}
    for one in sorted(differences, key=origin_of):
        things.setdefault(_thing_of(one), []).append(one)
    found = [(kind, _change(name, some)) for (kind, name), some in things.items()]
    addresses = set(map(without_first_index, replaced))
    found = [(kind, _with_replacement(one, addresses) if kind == RESOURCE else one) for kind, one in found]
    found = [(IMAGE_FILES if _is_only_a_path(change) else kind, change) for kind, change in found]
    found = _as_one(found, IMAGE_FILES, _MOST_PATHS, "files of the AMI differ, with no lines to show")
    found = _as_one(found, PACKAGES, _MOST_PACKAGES, "packages")
    found = _as_one(found, MOVED, _MOST_MOVES, "resources have new addresses")
    return sorted(_with_equal_resources_joined(found), key=lambda one: (not one.is_edit, not one.is_incidental))


def _with_replacement(change: Change, replaced: Collection[str]) -> Change:
    if without_first_index(_address_of(change)) not in replaced:
        return change
    is_value = type_of(change.differences[0].section).startswith(("random_", "tls_"))
    return replace(change, title=f"{change.title}; Terraform replaces {'its value' if is_value else 'it'}")


def _thing_of(one: Difference) -> tuple[str, str]:
    """Return the kind and the name of what a difference is about."""
    kind, _, whose = one.section.partition(" ")
    if one.section == PACKAGES or (one.package and one.section == IMAGE_FILES):
        return PACKAGES, one.package or one.key
    if one.package or (kind, one.key) == (CONFIG, VERSION):
        return VERSION, one.package or whose
    if kind == RESOURCE:
        return MOVED if one.key == MOVED else RESOURCE, whose
    if one.group == JOB_SPECS:
        return JOB_SPECS, one.section
    if kind == UNIT:
        return UNIT, whose if "." in whose else f"{whose}.service"
    if one.section == UNITS:
        return UNIT, one.key
    if one.section in (IMAGE_FILES, PROGRAMS, OTHER_FILES, WRITERS, MODES, SETTINGS):
        path = one.key.rpartition(" of ")[2] if one.section == SETTINGS else one.key
        unit = _UNIT_FILE.fullmatch(path)
        return (UNIT, unit[1]) if unit else (OTHER_FILES, path)
    return one.section, one.key


def _change(name: str, some: Sequence[Difference]) -> Change:
    """The first statement is the title, unless there are several."""
    lines = list(_lines([one for one in some if not one.package]))
    if sum(not line.startswith(" ") for line in lines) == 1:
        title, lines = lines[0], [line.removeprefix("  ") for line in lines[1:]]
    else:
        title, lines = name, [line.removeprefix(f"{name}: ") for line in lines]
    if implied := {(one.section, one.key) for one in some if one.package}:
        title += f", with {counted(len(implied), 'further difference')} in the report"
    return Change(title, tuple(lines), tuple(some))


def _lines(differences: Sequence[Difference]) -> Iterator[str]:
    """Yield a line for each statement, and below it, indented, the lines of its diff."""
    for sentence, places, (first, *others) in statements(differences):
        below = [] if others else diff_lines(first)
        hosts = hosts_among(places)
        heading = heading_of(first) if below else sentence
        yield f"{', '.join(hosts)}: {heading}" if hosts else heading
        yield from (f"  {line}" for line in below)


def _is_only_a_path(change: Change) -> bool:
    is_link = all(line.startswith("link ") for line in change.lines) and change.is_incidental
    is_of_files = all(one.section == IMAGE_FILES and not one.package for one in change.differences)
    return is_of_files and (is_link or not change.lines)


def _as_one(found: list[tuple[str, Change]], kind: str, most: int, what: str) -> list[tuple[str, Change]]:
    many = [change for own, change in found if own == kind]
    if len(many) <= most:
        return found
    lines = tuple(line for one in many for line in (one.title, *(one.lines if kind != IMAGE_FILES else ())))
    whole = Change(f"{len(many)} {what}", lines, tuple(one for change in many for one in change.differences))
    return [(own, whole if own == kind else one) for own, one in found if own != kind or one is many[0]]


def _with_equal_resources_joined(found: Sequence[tuple[str, Change]]) -> Iterator[Change]:
    """The calls of one module have the same edit, at different addresses."""
    alike: dict[object, list[Change]] = {}
    for number, (kind, change) in enumerate(found):
        key = (change.title.removeprefix(_address_of(change)), change.lines) if kind == RESOURCE else number
        alike.setdefault(key, []).append(change)
    for first, *others in alike.values():
        if not others:
            yield first
            continue
        addresses = short_list([_address_of(one) for one in (first, *others)], 3)
        differences = tuple(one for change in (first, *others) for one in change.differences)
        yield replace(first, title=addresses + first.title.removeprefix(_address_of(first)), differences=differences)


def _address_of(change: Change) -> str:
    return change.differences[0].section.partition(" ")[2]
