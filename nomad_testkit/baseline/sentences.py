"""Tell a difference in plain English. Acceptances match a result's subject and values, and never these words."""

import re
from collections.abc import Sequence

from nomad_testkit.baseline.changed_fact import ChangedFact
from nomad_testkit.baseline.record import CONFIGURATION, FINDINGS, JOB_SPECS, SUITES, THE_AMI, kind_of
from nomad_testkit.baseline.sources.findings import rule_of
from nomad_testkit.baseline.units import with_unit
from nomad_testkit.baseline.views.delta import items_of
from nomad_testkit.words import in_a_row

THE_ROLE = "the role "
"""Begins a sentence about a permission, in which "on" stands before its resources."""
_SWITCHES = {
    r"units: (.+)": "{0} is {now} active",
    r"errors (.+): a failure": "{0} {now} fails",
    r"errors (.+): .+": "{0} {now} logs an error",
    r"warnings (.+): .+": "{0} {now} logs a warning",
    r"metrics (\w+): (.+)": "{0} {now} publishes the metric {1}",
    r"node: (driver .+) is healthy": "the {0} is {now} healthy",
    r"node: host_volume\.(.+) is writable": "the host volume {0} is {now} writable",
    r"host: resolves (.+)": "the name {0} {now} resolves",
    r"host: mount (.+)": "{0} is {now} mounted",
    r"task (\S+): it starts": "{0} tasks {now} start",
    r"task (\S+): resolves (.+)": "{0} tasks can {now} resolve {1}",
    r"task (\S+): (.+)": "{0} tasks {now} have the {1}",
    r"reach: access of other hosts to (.+)": "other hosts can {now} reach {0}",
    r"observation: (.+)": "{0} can {now} be observed",
    r"hosts: the group": "the group {group} {now} exists",
    r"hosts: a Nomad client .*": "a Nomad client {now} runs",
    r"leaks: (.+) in (.+)": "{0} {now} appears in {1}",
    r"balancers: a public address": "the load balancer is {now} public",
    r"balancers: listener (.+) -> (.+)": "the load balancer {now} forwards {0} to {1}",
    r"balancers: HTTP in (.+)": "{0} {now} uses HTTP",
    r"instance: a public address": "instances {now} get a public address",
    r"instance: metadata only by IMDSv2": "IMDSv2 is {now} required",
    r"(?:instance|volumes|scaling): (.+)": "{0} is {now} enabled",
}
"""By its section and key, the sentence for a fact that is true in only one record."""
_SUBJECTS = {
    r"config nomad: Version": "Nomad",
    r"config consul: Version": "Consul",
    r"config (\w+): (.+)": "{0}'s {1}",
    r"node: (.+)": "the node's {0}",
    r"limits (.+): (.+)": "the {1} of {0}",
    r"task (\S+): (.+)": "the {1} of {0} tasks",
    r"ports: (.+)": "the listener on {0}",
    r"routes: (.+)": "the route to {0}",
    r"firewall: (.+)": "the firewall chain {0}",
    r"hosts: their number": "the number of hosts",
    r"jobs: (.+?): (.+)": "job {0}: the status of {1}",
    r"(?:instance|volumes|scaling|balancers): (.+)": "the {0}",
    r"resource (.+): the resource": "{0}",
    r"resource (.+): (?:a part of )?(.+)": "{0}: {1}",
    r"services: (.+)": "the service {0}",
    r"unit (.+): (.+)": "the {1} of {0}",
    r"outputs: (.+)": "the output {0}",
    r"interface of the root module: (.+)": "{0}",
    r"interface of (.+): the module": "{0}",
    r"interface of (.+): (.+)": "{1} of {0}",
    r"packages: (.+)": "package {0}",
    r"versions: provider \S+/(\S+)": "provider {0}",
    r"(?:units|host|timers|versions|programs|settings|writers|role|source|(?:image )?files[\w ]*): (.+)": "{0}",
}
"""By its section and key, what a sentence calls any other fact."""
_CHECKSUM = re.compile(r" \(checksum \w+\)")


def sentence_of(one: ChangedFact) -> str:
    """Tell what has happened in one line, without the place."""
    is_whole_file = one.parts and not one.sentence and None in (one.old, one.new)  # its content is too long for that
    if not (lines := diff_lines(one)) or is_whole_file:
        return heading_of(one)
    return f"{heading_of(one)}: {'; '.join(map(_within_a_line, lines))}"


def heading_of(one: ChangedFact) -> str:
    """Tell what has happened, without its `diff_lines`."""
    if one.sentence:
        return one.sentence + (" at the load balancer" if one.section.endswith(" of balancers") else "")
    if one.section == FINDINGS:
        return _of_finding(one)
    is_list = isinstance(one.old, list) or isinstance(one.new, list)
    if diff_lines(one) and (is_list or None not in (one.old, one.new)):
        return subject_of(one)
    text = _of_switch(one) or _of_value(one)
    is_content = one.parts or kind_of(one.section) == "resource"
    return f"{text}: {one.detail}" if one.detail and not (is_content and None in (one.old, one.new)) else text


def diff_lines(one: ChangedFact) -> list[str]:
    """Return the lines of a text or list that are removed and added, each after its sign."""
    lines = list(one.parts)
    is_list = isinstance(one.old, list) or isinstance(one.new, list)
    if is_list and not (lines or one.sentence or (one.section == "ports" and None in (one.old, one.new))):
        before, now = items_of(one.old), items_of(one.new)
        lines = [f"- {line}" for line in before if line not in now]
        lines += [f"+ {line}" for line in now if line not in before]
    return [_CHECKSUM.sub("", line) for line in lines]


def _within_a_line(line: str) -> str:
    verb = {"- ": "removed", "+ ": "added"}.get(line[:2])
    return f"{verb} `{line[2:].strip()}`" if verb else line


def subject_of(one: ChangedFact) -> str:
    """Return what has changed."""
    return _from_table(_SUBJECTS, one) or f"{one.section}: {one.key}"


def with_places(sentence: str, places: Sequence[str]) -> str:
    """Add hosts or groups to a sentence, before its explanation.

    >>> with_places("a.service now fails: no such user", ["clients", "servers"])
    'a.service now fails on clients and servers: no such user'
    """
    if not (hosts := hosts_among(places)):
        return sentence
    if sentence.startswith(THE_ROLE):
        return f"{THE_ROLE}of {in_a_row(hosts)} {sentence.removeprefix(THE_ROLE)}"
    statement = re.split(r": | \(was | \(likewise |, so ", sentence)[0]
    return f"{statement} on {in_a_row(hosts)}{sentence.removeprefix(statement)}"


def hosts_among(places: Sequence[str]) -> list[str]:
    """Return the places that are hosts, groups of hosts, or one AMI of a set."""
    return [place for place in dict.fromkeys(places) if place not in (SUITES, CONFIGURATION, JOB_SPECS, THE_AMI)]


def _of_finding(one: ChangedFact) -> str:
    rule, found = rule_of(one.key), one.key.partition(": ")[2]
    if one.new is None:
        return f"the audit no longer reports {rule}: {found}"
    if one.old is None:
        return f"the audit now reports {rule}: {one.detail or found}"
    old, new = values_of(one)
    return f"the audit's finding {rule} changed from {old} to {new}: {one.detail or found}"


def _of_switch(one: ChangedFact) -> str:
    if one.new is True and not one.old:
        return _from_table(_SWITCHES, one, now="now")
    if one.old is True and not one.new:
        return _from_table(_SWITCHES, one, now="no longer")
    return ""


def _of_value(one: ChangedFact) -> str:
    subject, (old, new) = subject_of(one), values_of(one)
    if one.old is None:
        return f"{subject} is new" if one.new is True else f"{subject} is new: {new}"
    if one.new is None:
        return f"{subject} is gone" if one.old is True else f"{subject} is gone: it was {old}"
    if old == new:
        return f"{subject} changed"
    return f"{subject} changed from {old} to {new}" if one.is_loss else f"{subject} {old} -> {new}"


def values_of(one: ChangedFact) -> tuple[str, str]:
    """Return the old and the new value, with their units."""
    old, new = (_CHECKSUM.sub("", with_unit(one.section, one.key, value)) for value in (one.old, one.new))
    return old, new


def _from_table(table: dict[str, str], one: ChangedFact, **words: str) -> str:
    for pattern, template in table.items():
        if found := re.fullmatch(pattern, f"{one.section}: {one.key}"):
            return template.format(*found.groups(), group=one.group, **words)
    return ""
