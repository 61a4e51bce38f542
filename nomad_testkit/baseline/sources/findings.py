"""The audit's findings as facts: what each is about, and its measured value."""

import re
from collections.abc import Iterable

from nomad_testkit.audit import Finding, rules
from nomad_testkit.audit.result import Entry
from nomad_testkit.baseline.record import AT_TIMES, FindingValues, Value
from nomad_testkit.baseline.wording import general
from nomad_testkit.results.result import FINDING, Outcome, Result

_NUMBER = re.compile(r"(?<![\w./-])\d+(?![\w-]|\.\w)")
_VARYING = re.compile(r"(?<![\w.-])(v?\d[\d.:+-]*[a-z]{0,3}|i-[0-9a-f]+|[a-z_]+-\d+)(?![\w-]|\.\w)")
"""A number, version, date or duration, or the name of a host."""
_OF_PORTS = re.compile(r"\b(ports?|tcp|udp)\b")


def stored(finding: Finding | Entry) -> str:
    """Return the text from which a finding's facts and values are made."""
    return finding.key or finding.found


def key_of(rule: str, found: str) -> str:
    """Return what a finding is about: its text without counts, versions and hosts. Ports stay.

    >>> key_of("disk-space", "/ is 80% full on web-1"), key_of("open", "port 4646 of 10.0.0.2; s3-sync.service")
    ('disk-space: / is #% full on #', 'open: port 4646 of <address>; s3-sync.service')
    """
    text = general(found)
    has_ports = _OF_PORTS.search(text)
    return f"{rule}: " + _VARYING.sub(lambda word: word[0] if has_ports and word[0].isdigit() else "#", text)


def values_of(finding: Finding | Entry) -> FindingValues:
    """Return what a finding is compared by, without what belongs to one deployment."""
    severity = finding.severity if isinstance(finding, Finding) else finding.status
    subjects = (one.with_names(lambda name: _VARYING.sub("#", general(name))) for one in finding.subjects)
    return FindingValues(severity, frozenset(subjects))


def rule_of(key: str) -> str:
    """Return the rule in a key of `key_of`."""
    return key.partition(": ")[0]


def finding_value(key: str) -> str:
    """Return a key without its rule, and without the names of resources, which Terraform may generate.

    >>> finding_value(key_of("closed", "no rule of sg-0a1b2c3d (web-shy-cat) has port 8301"))
    'no rule of <id> has port 8301'
    """
    value = re.sub(r"<id> \([^()]*\)", "<id>", key.partition(": ")[2])
    # A finding is about a port. How many security groups its hosts have is no part of it.
    return re.sub(r"(bound rule of <id>)( or <id>)+", r"\1", value)


def finding_item(key: str, measure: Value) -> str:
    """Return what is accepted of a finding, with its measure if its rule has one.

    >>> finding_item("disk-space: / is #% full", 80)
    '/ is #% full (<20 -25%> left)'
    """
    if isinstance(measure, bool) or not isinstance(measure, int):
        return finding_value(key)
    worse = next((rule.worse for rule in rules() if rule.id == rule_of(key)), None)
    if worse == "fuller":
        return f"{finding_value(key)} (<{100 - measure} -25%> left)"
    return f"{finding_value(key)} (<{measure} {'-' if worse == 'lower' else '+'}25%>)"


def finding_result(entry: Entry, outcome: Outcome) -> Result:
    """Return a finding as a result. The comparison gives the same finding the same id."""
    ((key, measure),) = facts_of([(entry.rule, stored(entry))]).items()
    items = (finding_item(key, measure),)
    old = () if entry.key else (finding_value(key),)
    about = values_of(entry).described_subjects()
    return Result(
        FINDING, entry.rule, outcome, str(entry), entry.remedy, items, hosts=entry.hosts, sentences=old, about=about
    )


def not_checked(rule: str) -> dict[str, Value]:
    """Return the fact that a rule could not look. It may have missed what a later audit finds."""
    return {f"{rule}: (not checked)": AT_TIMES}


def facts_of(findings: Iterable[tuple[str, str]]) -> dict[str, Value]:
    """Return findings, given by rule and text, each with its first number if the rule says which way that is worse."""
    measured = {rule.id for rule in rules() if rule.worse}
    facts: dict[str, Value] = {}
    for rule, found in findings:
        number = _NUMBER.search(general(found)) if rule in measured else None
        facts[key_of(rule, found)] = int(number[0]) if number else True
    return facts


def is_clearly_worse(key: str, old: Value, new: Value) -> bool:
    """Return whether a finding's value has changed by more than a factor of two, the way that its rule calls worse."""
    if isinstance(old, bool) or isinstance(new, bool) or not (isinstance(old, int) and isinstance(new, int)):
        return False
    worse = next((rule.worse for rule in rules() if rule.id == rule_of(key)), None)
    if worse == "lower":
        return 2 * new < old
    if worse == "fuller":
        return 2 * (100 - new) < 100 - old
    return worse == "higher" and new > 2 * old
