"""Compare the groups of one view in two records."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIGURATION, FILES, JOB_SPECS, OBSERVATION, ROLE, Facts, Group, kind_of
from nomad_testkit.baseline.views.cloud import EGRESS, INGRESS
from nomad_testkit.baseline.views.delta import Delta, unequal
from nomad_testkit.baseline.views.equipment import compare_equipment
from nomad_testkit.baseline.views.file_losses import changed_modes, compare_files
from nomad_testkit.baseline.views.files import MODES
from nomad_testkit.baseline.views.jobs import compare_jobs
from nomad_testkit.baseline.views.network import HOSTS_OF, compare_ports
from nomad_testkit.baseline.views.permissions import compare_roles
from nomad_testkit.baseline.views.resources import MASKS, compare_resources, with_masks_of
from nomad_testkit.baseline.views.settings import SETTINGS

LEAKS = "leaks"
"""The section of FILES with the secrets that a host's boot has logged."""


def compare_view(
    view: str, old: Mapping[str, Group], new: Mapping[str, Group], partners: Mapping[str, str]
) -> Iterator[Difference]:
    """Yield all differences; `partners` maps the new groups to the old ones."""
    for name, group in sorted(new.items()):
        if name in partners:
            found = _of_group(view, _with_peers(old[partners[name]], partners), group)
        else:
            found = _of_new_group(view, old, group)
        for section, delta in found:
            yield Difference(name, section, **delta._asdict())


def _of_group(view: str, old: Group, new: Group) -> Iterator[tuple[str, Delta]]:
    if view == JOB_SPECS:
        yield from compare_jobs(old, new)
        return
    if view == CONFIGURATION:
        is_masked_alike = (MASKS in old.written) == (MASKS in new.written)
        before = old.sections if is_masked_alike else with_masks_of(new.sections, old.sections)
        yield from compare_resources(before, new.sections)
        return
    found = []
    for section in sorted(old.sections.keys() - old.unseen.keys()):
        if why := new.unseen.get(section):
            found.append((OBSERVATION, Delta(section, True, None, True, why)))
        elif section in new.sections:
            found += [(section, delta) for delta in _of_section(view, section, old, new)]
    yield from found
    told = {delta.key for section, delta in found if section != SETTINGS}
    yield from ((MODES, delta) for delta in changed_modes(old, new, told))


def _compare_leaks(before: Facts, now: Facts) -> Iterator[Delta]:
    for key, was, value in unequal(before, now):
        yield Delta(key, was, value, was is None)


def _of_section(view: str, section: str, old: Group, new: Group) -> Iterable[Delta]:
    before, now = old.sections[section], new.sections[section]
    if section == LEAKS:
        return _compare_leaks(before, now)
    if view == FILES:
        return compare_files(section, old, new)
    if kind_of(section) in (INGRESS, EGRESS):
        return compare_ports(before, now, is_inbound=kind_of(section) == INGRESS)
    return compare_roles(before, now) if section == ROLE else compare_equipment(before, now)


def _of_new_group(view: str, old: Mapping[str, Group], new: Group) -> Iterator[tuple[str, Delta]]:
    """A new group has nothing to lose, but it may expose what no earlier group did."""
    for section in sorted(new.sections.keys() & {INGRESS, ROLE, LEAKS}):
        exposed = [
            {one.key: one for one in _of_section(view, section, other, new) if one.is_loss and one.old is None}
            for other in old.values()
            if section in other.sections
        ]
        for key, delta in exposed[0].items() if exposed else ():
            if all(key in others for others in exposed):
                yield section, delta


def _with_peers(group: Group, partners: Mapping[str, str]) -> Group:
    """Give the peers of an old group today's names."""
    names = {HOSTS_OF + before: HOSTS_OF + now for now, before in partners.items()}
    sections = {
        section: {names.get(key, key): value for key, value in facts.items()}
        for section, facts in group.sections.items()
    }
    return replace(group, sections=sections)
