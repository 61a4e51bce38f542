"""Compare two records: what is lost, what else differs, and what could not be compared."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from nomad_testkit.audit import Finding, rules
from nomad_testkit.audit.result import Entry
from nomad_testkit.baseline.difference import PROBLEMS, Difference
from nomad_testkit.baseline.known_findings import Findings, Newcomers
from nomad_testkit.baseline.losses import is_loss, is_same, is_set
from nomad_testkit.baseline.partners import partners_of
from nomad_testkit.baseline.record import (
    AT_TIMES,
    CLOUD,
    CONFIG,
    FINDINGS,
    LIMITS,
    MASKED,
    METRICS,
    NODE,
    OBSERVATION,
    OF_EACH_HOST,
    REACH,
    SUITES,
    TASK,
    TASK_STARTS,
    TIMERS,
    UNITS,
    WARNINGS,
    Facts,
    Group,
    Record,
    Value,
    kind_of,
)
from nomad_testkit.baseline.renaming import renamed_units, with_group_names, with_units
from nomad_testkit.baseline.settings.echoes import without_echoes
from nomad_testkit.baseline.settings.of_agents import AgentSettings
from nomad_testkit.baseline.settings.of_units import compare_units, under_one_subject
from nomad_testkit.baseline.sources.agents import VERSION, respelled
from nomad_testkit.baseline.sources.findings import finding_value, rule_of
from nomad_testkit.baseline.views.alignment import aligned
from nomad_testkit.baseline.views.comparison import compare_view


@dataclass(frozen=True)
class Comparison:
    """The result of `compare`."""

    differences: Sequence[Difference] = ()
    not_compared: Sequence[str] = ()
    is_of_another_cluster: bool = False
    """Whether the records are of different targets or examples."""

    @property
    def losses(self) -> list[Difference]:
        """The differences that fail a night."""
        return [one for one in self.differences if one.is_loss]

    @property
    def others(self) -> list[Difference]:
        """The differences that are only listed."""
        return [one for one in self.differences if not one.is_loss]


def compare(old: Record, new: Record) -> Comparison:
    """Compare how two clusters behaved."""
    if old.target != new.target:
        why = f"everything: the baseline is of the target {old.target}, not of {new.target}"
        return Comparison(not_compared=[why], is_of_another_cluster=True)
    if old.example != new.example:
        why = f"the baseline is of the example {old.example}, not of {new.example}"
        loss = Difference("all hosts", OBSERVATION, "the cluster", True, None, is_loss=True, detail=why)
        return Comparison([loss], [f"everything: {why}"], is_of_another_cluster=True)
    partners = partners_of(old, new)
    gone = sorted(old.groups.keys() - partners.values() - {SUITES})
    differences, not_compared = [], []
    for name in gone:
        differences.append(Difference(name, "hosts", "the group", True, None, is_loss=True))
        not_compared.append(f"the group {name}: tonight's cluster does not have it")
    added = sorted(new.groups.keys() - partners.keys() - {SUITES})
    not_compared += [f"the group {name}: the baseline does not have it" for name in added]
    is_resized = any(new.groups[name].hosts != old.groups[partner].hosts for name, partner in partners.items())
    of_new_groups = {key for name in added for key in new.groups[name].sections.get(FINDINGS, {})}
    for name, group in sorted(new.groups.items()):
        if name not in partners:
            if name != SUITES:
                differences.append(Difference(name, "hosts", "the group", None, True, is_loss=False))
            continue
        found = _of_group(name, with_group_names(old.groups[partners[name]], partners), group, is_resized)
        not_compared += found.not_compared
        newcomers = Newcomers(_new_agents(old.groups[partners[name]], group), added)
        for one in found.differences:
            if _has_moved_with_the_leader(one, old, new, partners):
                continue
            detail = one.detail or new.details.get((name, one.section, one.key), "")
            differences.append(_judged_finding(replace(one, detail=detail), group, newcomers, of_new_groups))
    of_views = compare_views(old, new)
    edits = without_echoes([*differences, *of_views.differences])
    return Comparison(list(map(under_one_subject, edits)), [*not_compared, *of_views.not_compared])


def compare_views(old: Record, new: Record) -> Comparison:
    """Compare the views that the new record has."""
    differences: list[Difference] = []
    not_compared = []
    for view, groups in new.views.items():
        if (earlier := old.views.get(view)) is None:
            not_compared.append(f"{view}: the baseline is of an earlier release, which did not record that")
            continue
        partners = partners_of(old, new, view)
        before, now = aligned(old, new, partners) if view == CLOUD else (earlier, groups)
        differences += compare_view(view, before, now, partners)
        for name, partner in partners.items():
            unseen = {**earlier[partner].unseen, **groups[name].unseen}
            not_compared += [f"{section} on {name}: {why}" for section, why in unseen.items()]
    return Comparison(differences, not_compared)


def _of_group(name: str, old: Group, new: Group, is_resized: bool) -> Comparison:
    differences, not_compared = list(_of_hosts(name, old, new)), []
    renamed = renamed_units(old, new)
    for unit, now in renamed.items():
        sentence = f"{unit} is now called {now}"
        differences.append(Difference(name, UNITS, f"the name of {unit}", unit, now, False, sentence=sentence))
    old = with_units(old, renamed)
    for section in sorted({*old.sections, *new.sections}):
        if why := new.why_unseen(section) or old.why_unseen(section):
            not_compared.append(f"{section} on {name}: {why}")
        of_all = list(_of_section(name, section, old, new, is_resized))
        of_some = _lost_on_some_hosts(name, section, old, new, {one.key for one in of_all if one.is_loss})
        differences += [one for one in of_all if all(one.key != loss.key for loss in of_some)]
        differences += of_some
    differences += compare_units(name, old, new)
    return Comparison(differences, not_compared)


def _of_section(name: str, section: str, old: Group, new: Group, is_resized: bool) -> Iterator[Difference]:
    if why := new.why_unseen(section) or old.why_unseen(section):
        # Otherwise whatever hides a section would also hide its losses, from this night and all later ones.
        if _was_observed(section, old):
            yield Difference(name, OBSERVATION, section, True, None, is_loss=True, detail=why)
        return
    found = list(_by_kind(name, section, old, new, is_resized))
    if kind_of(section) == CONFIG and (found or old.written.get(section) != new.written.get(section)):
        found = AgentSettings(section, old, new).judged(name, found)
    yield from found


def _by_kind(name: str, section: str, old: Group, new: Group, is_resized: bool) -> Iterator[Difference]:
    for key, before, now in _changes(section, old, new):
        if section == UNITS and new.definitions.get(key) == MASKED:
            yield Difference(name, section, key, "active", MASKED, is_loss=False)
        elif kind_of(section) in (METRICS, WARNINGS) and _is_upgraded(agent := section.partition(" ")[2], old, new):
            yield Difference(name, section, key, before, now, is_loss=False, package=agent)
        elif section == NODE and key.startswith("attr.") and None in (before, now) and _version(old) != _version(new):
            agent = "nomad" if _is_upgraded("nomad", old, new) else "consul"
            yield Difference(name, section, key, before, now, is_loss=False, package=agent)
        else:
            lost = is_loss(section, key, before, now) and not _is_explained(section, key, old, new, is_resized)
            yield Difference(name, section, key, before, now, lost)


def _lost_on_some_hosts(name: str, section: str, old: Group, new: Group, known: Collection[str]) -> list[Difference]:
    """Compare each host alone with what all hosts had; the `known` keys are losses of the whole group already."""
    if kind_of(section) not in OF_EACH_HOST:
        return []
    if not any(old.is_on_every_host(section, key) for key in old.sections.get(section, {})):
        return []
    losses: dict[str, Difference] = {}
    for host, member in new.members.items():
        alone = replace(member, definitions=new.definitions)
        for one in _of_section(name, section, old, alone, is_resized=False):
            if one.is_loss and one.key not in known and old.is_on_every_host(section, one.key):
                first = losses.get(one.key, one)
                losses[one.key] = replace(first, hosts=(*first.hosts, host))
    return list(losses.values())


def _was_observed(section: str, group: Group) -> bool:
    has_facts = any(value != AT_TIMES for value in group.sections.get(section, {}).values())
    return has_facts and not group.why_unseen(section)


def _of_hosts(name: str, old: Group, new: Group) -> Iterator[Difference]:
    if old.hosts != new.hosts:
        yield Difference(name, "hosts", "their number", old.hosts, new.hosts, is_loss=False)
    # Terraform's roles are discovered, so only the earlier record shows that these servers kept jobs away from Raft.
    if "nomad_servers" in old.roles and "nomad_clients" in set(new.roles) - set(old.roles):
        yield Difference(name, "hosts", "a Nomad client on these servers", None, True, is_loss=True)


def _changes(section: str, old: Group, new: Group) -> Iterator[tuple[str, Value, Value]]:
    kind = kind_of(section)
    before, now = old.sections.get(section, {}), new.sections.get(section, {})
    if kind == LIMITS and not (before and now):  # the process is new or gone, which its unit shows
        return
    if kind in (TIMERS, REACH) and not (section in old.sections and section in new.sections):
        return
    if kind == FINDINGS:
        before = _under_common_keys(Findings.in_group(old), Findings.in_group(new))
    if kind == CONFIG:
        before = respelled(before, now)
    keys = sorted({*before, *now})
    if kind == TASK and before.get(TASK_STARTS) != now.get(TASK_STARTS):  # all else only follows from that
        keys = [TASK_STARTS]
    for key in keys:
        one, other = before.get(key), now.get(key)
        if is_same(one, other) or AT_TIMES in (one, other):
            continue
        if kind in PROBLEMS or is_set(one) or is_set(other):
            yield key, one, other


def _under_common_keys(before: Findings, now: Findings) -> Facts:
    """Return the earlier findings, each under the key of today's that it covers."""
    covered = {key: before.facts[known] for key in now.facts if (known := before.covering(key, now))}
    gone = {key: value for key, value in before.facts.items() if not now.still_has(key, before)}
    return {**gone, **covered}


def _is_explained(section: str, key: str, old: Group, new: Group, is_resized: bool) -> bool:
    """Return whether what looks like a loss only follows from another size of the cluster, or another version."""
    kind = kind_of(section)
    if kind == FINDINGS:
        return is_resized and rule_of(key) in _rules_of_clusters()
    if kind == METRICS:  # a single server has no followers to report on
        return old.hosts > 1 and new.hosts == 1 and any(role.endswith("_servers") for role in new.roles)
    # The agents' fingerprints are theirs to rename; the drivers and the configuration show what is gone.
    return kind == NODE and key.startswith("attr.") and _version(old) != _version(new)


def _has_moved_with_the_leader(one: Difference, old: Record, new: Record, partners: Mapping[str, str]) -> bool:
    """Return whether a metric has left one group of servers and come to another: only a leader publishes some."""
    kind, _, agent = one.section.partition(" ")
    servers = [name for name, group in new.groups.items() if f"{agent}_servers" in group.roles]
    if kind != METRICS or one.group not in servers:
        return False
    before = {name for name in servers if name in partners and _has(old.groups[partners[name]], one)}
    now = {name for name in servers if _has(new.groups[name], one)}
    return bool(before - now and now - before)


def _has(group: Group, fact: Difference) -> bool:
    return fact.key in group.sections.get(fact.section, {})


def _new_agents(old: Group, new: Group) -> list[str]:
    added = [section for section in new.sections.keys() - old.sections.keys() if not old.why_unseen(section)]
    return [section.partition(" ")[2] for section in added if kind_of(section) == CONFIG]


def _judged_finding(one: Difference, group: Group, newcomers: Newcomers, of_new_groups: Collection[str]) -> Difference:
    """Add its subjects. A new warning that has come with an agent or a group is no loss."""
    if one.section != FINDINGS or one.new is None or (values := group.findings.get(one.key)) is None:
        return one
    # A rule of the whole cluster, such as one of quorums, may report the new group's defect on an old one too.
    is_shared = values.severity == "warning" and one.key in of_new_groups and rule_of(one.key) in _rules_of_clusters()
    stays_a_warning = one.old is None and (is_shared or newcomers.bring(values, finding_value(one.key)))
    return replace(one, is_loss=one.is_loss and not stays_a_warning, about=values.described_subjects())


def _is_upgraded(agent: str, old: Group, new: Group) -> bool:
    before, now = (group.sections.get(f"{CONFIG} {agent}", {}).get(VERSION) for group in (old, new))
    return bool(before and now) and before != now


def _rules_of_clusters() -> set[str]:
    return {rule.id for rule in rules() if rule.scope == "cluster"}


def _version(group: Group) -> list[Value]:
    return [group.sections.get(f"{CONFIG} {agent}", {}).get(VERSION) for agent in ("nomad", "consul")]


def has_finding(record: Record, finding: Finding | Entry) -> bool:
    """Return whether a record has a finding on any hosts, with a value that is not clearly better."""
    return any(Findings.in_group(group).certain().has(finding) for group in record.groups.values())
