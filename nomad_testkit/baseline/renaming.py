"""Give an earlier record's facts the names that they have today, so that a new name is no loss."""

import re
from collections.abc import Mapping
from dataclasses import replace
from itertools import filterfalse

from nomad_testkit.baseline.known_findings import Findings, with_todays_groups
from nomad_testkit.baseline.record import AT_TIMES, FINDINGS, MASKED, UNITS, Facts, Group


def renamed_units(old: Group, new: Group) -> dict[str, str]:
    """Return the new name of each unit that is gone, if a new unit has the same definition."""
    added = [unit for unit in sorted(new.definitions) if unit not in old.definitions]
    renamed = {}
    for unit, definition in sorted(old.definitions.items()):
        alike = [other for other in added if new.definitions[other] == definition]
        if alike and definition != MASKED and unit not in new.definitions:
            renamed[unit] = alike[0]
            added.remove(alike[0])
    return renamed


def with_units(group: Group, names: Mapping[str, str]) -> Group:
    """Rename some units of a group, also in the sections with their limits and errors."""
    sections = _with_sections(group.sections, names)
    if UNITS in sections:
        sections[UNITS] = {names.get(unit, unit): value for unit, value in sections[UNITS].items()}
    uneven = group.uneven
    if UNITS in uneven:
        uneven = {**uneven, UNITS: [names.get(unit, unit) for unit in uneven[UNITS]]}
    return replace(group, sections=sections, uneven=uneven, written=_with_sections(group.written, names))


def _with_sections(sections: Mapping[str, Facts], names: Mapping[str, str]) -> dict[str, Facts]:
    renamed = {}
    for section, facts in sections.items():
        kind, _, unit = section.partition(" ")
        renamed[f"{kind} {names[unit]}" if unit in names else section] = facts
    return renamed


def with_group_names(group: Group, partners: Mapping[str, str]) -> Group:
    """Rename the groups that findings mention; `partners` has the earlier name of each of today's."""
    group = with_todays_groups(group, {before: now for now, before in partners.items()})
    names = {before: now for now, before in partners.items() if before != now}
    if not names or FINDINGS not in group.sections:
        return group
    facts = dict(group.sections[FINDINGS])
    for key in filterfalse(Findings.in_group(group).subjects, group.sections[FINDINGS]):
        renamed = re.sub(r"[\w-]+", lambda word: names.get(word[0], word[0]), key)
        if renamed != key:  # either form is known, since a name such as "clients" may also be a plain word
            facts[key] = facts[renamed] = AT_TIMES
    return replace(group, sections={**group.sections, FINDINGS: facts})
