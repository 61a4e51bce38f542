"""Decide whether a finding of the audit is one that an earlier audit had, by its rule, severity and subjects."""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from nomad_testkit.audit import Finding
from nomad_testkit.audit.result import Entry
from nomad_testkit.baseline.record import AT_TIMES, CONFIG, FINDINGS, Facts, FindingValues, Group, Record, Value
from nomad_testkit.baseline.sources.findings import facts_of, is_clearly_worse, not_checked, rule_of, stored, values_of
from nomad_testkit.baseline.wording import general
from nomad_testkit.results.subject import Subject

_A_FORMER_GROUP = "(a former group)"
"""The audit tries a sample of connections, so one from another group takes the place of this group's."""
_FILLERS = {"and", "is", "are", "has", "have", "#", "..."}


@dataclass(frozen=True)
class Findings:
    """Those of one audit, by their keys."""

    facts: Facts
    values: Mapping[str, FindingValues]

    @classmethod
    def of(cls, findings: Iterable[Finding | Entry]) -> Findings:
        """Gather some that no record has."""
        facts: dict[str, Value] = {}
        values: dict[str, FindingValues] = {}
        for one in findings:
            ((key, measure),) = facts_of([(one.rule, stored(one))]).items()
            facts[key], values[key] = measure, values_of(one).joined(values.get(key))
        return cls(facts, values)

    @classmethod
    def in_group(cls, group: Group) -> Findings:
        """Return those of a record's group."""
        return cls(group.sections.get(FINDINGS, {}), group.findings)

    def certain(self) -> Findings:
        """Leave out the waived ones, and the rules that could not look."""
        return Findings({key: value for key, value in self.facts.items() if value != AT_TIMES}, self.values)

    def subjects(self, key: str) -> frozenset[Subject]:
        """Return none for a user's own rule, and in the records of releases up to 0.9."""
        return self.values[key].subjects if key in self.values else frozenset()

    def covering(self, key: str, other: Findings) -> str | None:
        """Return the key of the finding that covers one of another audit; None if that is new."""
        if key not in self.facts and (unchecked := not_checked(rule_of(key)).keys() & self.facts.keys()):
            return unchecked.pop()
        earlier = [one for one in self.facts if rule_of(one) == rule_of(key)]
        if not (other.subjects(key) and all(map(self.subjects, earlier))):
            return _covering_text(key, earlier)
        if other.values[key].severity == "error":  # a suspicion that is now proven is news
            earlier = [one for one in earlier if self.values[one].severity == "error"]
        earlier.sort(key=lambda one: one != key)
        keys = [self._having(subject, earlier) for subject in sorted(other.subjects(key))]
        return keys[0] if all(keys) else None

    def _having(self, subject: Subject, keys: Iterable[str]) -> str | None:
        forms = {subject, replace(subject, sender=_A_FORMER_GROUP)}
        return next((key for key in keys if not forms.isdisjoint(self.subjects(key))), None)

    def still_has(self, key: str, earlier: Findings) -> bool:
        """Return whether anything is left of a finding of an earlier audit."""
        own = {one for other in self.facts if rule_of(other) == rule_of(key) for one in self.subjects(other)}
        own |= {replace(one, sender=_A_FORMER_GROUP) for one in own}
        return key in self.facts or not own.isdisjoint(earlier.subjects(key)) or bool(self.covering(key, earlier))

    def has(self, finding: Finding | Entry) -> bool:
        """Return whether a finding is among these, and is not clearly worse."""
        alone = Findings.of([finding])
        ((key, measure),) = alone.facts.items()
        known = self.covering(key, alone)
        return known is not None and not is_clearly_worse(key, self.facts[known], measure)


@dataclass(frozen=True)
class Newcomers:
    """What has joined a cluster. Its warnings stay warnings, as on a first night."""

    agents: Collection[str]
    groups: Collection[str]

    @classmethod
    def since(cls, record: Record, groups: Iterable[str]) -> Newcomers:
        """Return the agents that no host had in a record of the same cluster, and those of its groups that are new."""
        had = {section for group in record.groups.values() for section in (*group.sections, *group.unseen)}
        agents = [agent for agent in ("consul", "nomad") if f"{CONFIG} {agent}" not in had]
        return cls(agents, set(groups) - record.groups.keys())

    def bring(self, finding: FindingValues, text: str) -> bool:
        """Return whether a finding is a warning about nothing but them. That of a user's rule has only its text."""
        if not finding.subjects:
            return finding.severity == "warning" and not set(re.findall(r"\w+", text)).isdisjoint(self.agents)
        are_new = [
            one.agent in self.agents or one.sender in self.groups or one.receiver in self.groups
            for one in finding.subjects
        ]
        return finding.severity == "warning" and all(are_new)


def with_todays_groups(group: Group, names: Mapping[str, str]) -> Group:
    """Rename the groups in the subjects of an earlier record; `names` has today's name of each that remains."""

    def renamed(subject: Subject) -> Subject:
        if not subject.sender:
            return subject
        sender, receiver = (names.get(name, _A_FORMER_GROUP) for name in (subject.sender, subject.receiver))
        return replace(subject, sender=sender, receiver=receiver)

    findings = {
        key: one._replace(subjects=frozenset(map(renamed, one.subjects))) for key, one in group.findings.items()
    }
    return replace(group, findings=findings)


def _covering_text(key: str, earlier: Collection[str]) -> str | None:
    """Without subjects there is only the text, which may list fewer things than before."""
    if key in earlier:
        return key
    if earlier and _words(key) <= set().union(*map(_words, earlier)):
        return max(earlier, key=lambda other: len(_words(other) & _words(key)))
    return None


def _words(key: str) -> set[str]:
    # The name of a resource follows its id, and Terraform may generate it for each deployment.
    text = re.sub(r"<id> \([^()]*\)|<\w+>", "", general(key))
    return set(re.findall(r"[\w./@-]*\w", text)) - _FILLERS
