"""Give chosen values the same names in the cloud's views of two records, so that only real changes differ."""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace

from nomad_testkit.baseline.owners import NAME, NETWORK, OWNED, OwnedBlock, owned, owner_name, type_of_owner
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, ROLE, TERRAFORM, Facts, Group, Record, Value
from nomad_testkit.baseline.views.cloud import BY_GROUPS, INGRESS
from nomad_testkit.baseline.views.delta import items_of
from nomad_testkit.baseline.views.network import is_network
from nomad_testkit.baseline.views.permissions import merged_policies
from nomad_testkit.baseline.wording import by_patterns

View = Mapping[str, Group]

_STRING = re.compile(r'"(?:[^"\\]|\\.)*"')
_UNSEEN_BY_0_7 = {f"<{NAME}>": r"[\w<>-]+", f"<{NETWORK}>": "[0-9a-f:.]+"}
"""The kinds of values that release 0.7 has stored as they were, and what they look like."""


def aligned(old: Record, new: Record, partners: Mapping[str, str]) -> tuple[View, View]:
    """Return the cloud's view of both records; `partners` maps the new groups to the old ones."""
    before, now = dict(old.views[CLOUD]), dict(new.views[CLOUD])
    if new.example != TERRAFORM:
        for name, partner in partners.items():
            before[partner] = _without_subnets(before[partner], now[name])
    if old.names_owners and new.names_owners:
        return _after_moves(before, now, _resources(old) & _resources(new))
    before, now = ({name: _with_roles_of_0_7(group) for name, group in view.items()} for view in (before, now))
    for name, partner in partners.items():
        before[partner] = _with_names_of(now[name], before[partner])
    return before, now


def _without_subnets(old: Group, new: Group) -> Group:
    """Leave out the subnets that a bundled example of release 0.10 admitted; its groups are peers of their own."""
    is_next_release = BY_GROUPS in new.written and BY_GROUPS not in old.written
    if not is_next_release or INGRESS not in old.sections or any(map(is_network, new.sections.get(INGRESS, ()))):
        return old
    ingress = {peer: ports for peer, ports in old.sections[INGRESS].items() if not is_network(peer)}
    return replace(old, sections={**old.sections, INGRESS: ingress})


def _after_moves(old: View, new: View, staying: Collection[str]) -> tuple[View, View]:
    """Name a value only by the type of its resource if that may have moved; the upgrade's plan judges a move.

    If the new view has fewer such resources than the old one, one is missing, and they all keep their names.
    """
    gone, added = (Counter(map(type_of_owner, _owners(view) - {*staying})) for view in (old, new))
    moved = {type_ for type_, count in gone.items() if count <= added[type_]}

    def by_type(found: re.Match[str]) -> str:
        type_ = type_of_owner(found["owner"])
        return owned(found["kind"], type_) if type_ in moved and found["owner"] not in staying else found[0]

    def renamed(view: View) -> View:
        return {name: _rewritten(group, lambda text: OWNED.sub(by_type, text)) for name, group in view.items()}

    return renamed(old), renamed(new)


def _resources(record: Record) -> set[str]:
    groups = record.views.get(CONFIGURATION, {}).values()
    return {owner_name(section.partition(" ")[2]) for group in groups for section in group.sections}


def _owners(view: View) -> set[str]:
    texts = [text for group in view.values() for facts in group.sections.values() for text in _texts(facts)]
    return {found["owner"] for text in texts for found in OWNED.finditer(text)}


def _texts(facts: Facts) -> Iterator[str]:
    for key, value in facts.items():
        yield key
        yield from items_of(value)


def _rewritten(group: Group, rewrite: Callable[[str], str]) -> Group:
    return replace(group, sections={name: _rewritten_facts(facts, rewrite) for name, facts in group.sections.items()})


def _rewritten_facts(facts: Facts, rewrite: Callable[[str], str]) -> Facts:
    """Rewrite the keys and the lines of some facts. Two lists that get the same key are joined."""
    found: dict[str, Value] = {}
    for old_key, value in facts.items():
        key = rewrite(old_key)
        found[key] = [*items_of(found.get(key)), *map(rewrite, value)] if isinstance(value, list) else value
    return found


def _with_roles_of_0_7(group: Group) -> Group:
    if ROLE not in group.sections:
        return group
    role = _rewritten_facts(merged_policies(group.sections[ROLE]), by_patterns)
    return replace(group, sections={**group.sections, ROLE: role})


def _with_names_of(new: Group, old: Group) -> Group:
    """Replace the values that release 0.7 has stored as they were by today's names of the same form."""
    sections = dict(old.sections)
    for section in sections.keys() & new.sections.keys():
        rename = _with_named_strings if section == ROLE else _with_named_peers
        sections[section] = rename(sections[section], new.sections[section])
    return replace(old, sections=sections)


def _with_named_strings(old: Facts, new: Facts) -> Facts:
    """Replace each string that is gone from a role's policies by the first of today's that has its form."""
    todays = {string for text in _texts(new) for string in _STRING.findall(text)}
    with_names = [string for string in sorted(todays) if any(name in string for name in _UNSEEN_BY_0_7)]

    def named(found: re.Match[str]) -> str:
        if found[0] in todays:
            return found[0]
        return next((string for string in with_names if re.fullmatch(_form_in_0_7(string), found[0])), found[0])

    return _rewritten_facts(old, lambda text: _STRING.sub(named, text))


def _form_in_0_7(string: str) -> str:
    """Return a pattern that has any value in place of each name in a string."""
    form = re.escape(string)
    for name, pattern in _UNSEEN_BY_0_7.items():
        form = form.replace(name, pattern)
    return re.sub(r"\\\+[0-9a-f:\\.]+(?=/)", "", form)  # the place of a block in its network


def _with_named_peers(old: Facts, new: Facts) -> Facts:
    """Pair each named block with an old one of its size that is gone, if possible with the same ports."""
    facts = dict(old)
    for peer, ports in new.items():
        if block := OwnedBlock.parse(peer):
            form = rf"[0-9a-f:.]+/{block.part.prefixlen}"
            gone = [key for key in facts if key not in new and re.fullmatch(form, key)]
            same = [key for key in gone if facts[key] == ports]
            if gone:
                facts[peer] = facts.pop((same or gone)[0])
    return facts
