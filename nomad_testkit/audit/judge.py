"""Apply rules to facts, and merge what they find into one finding per cause."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import partial

from nomad_testkit.audit.facts import ClusterFacts, HostFacts, each
from nomad_testkit.audit.findings import Finding, Report
from nomad_testkit.audit.rule import NotChecked, Rule
from nomad_testkit.errors import TestkitError
from nomad_testkit.redaction import redact

_MEASURE = re.compile(r"(?<![\w./=-])-?\d[\d.:-]*(?![\w/])|\b(tcp|udp)\b")
"""A number or date by itself, or a protocol: these vary between the effects of one cause."""
_VARIANTS = 3


def judge(cluster: ClusterFacts, rules: Sequence[Rule]) -> Report:
    """Judge the facts by each rule. Raise TestkitError if a rule raises anything but NotChecked."""
    findings, not_checked, passed = [], {}, []
    for rule in rules:
        causes: dict[str, tuple[dict[str, None], dict[str, None]]] = {}
        try:
            for hosts, text in _found(cluster, rule):
                names, texts = causes.setdefault(_MEASURE.sub("", text), ({}, {}))
                names.update(dict.fromkeys(host.name for host in hosts))
                texts[redact(text)] = None
        except NotChecked as why:
            not_checked[rule.id] = redact(str(why))
        except Exception as error:
            raise TestkitError(f"the rule {rule.id} failed: {type(error).__name__}: {redact(str(error))}") from error
        for names, texts in causes.values():
            found = "; ".join([*texts][:_VARIANTS]) + ("; ..." if len(texts) > _VARIANTS else "")
            findings.append(Finding(rule.id, rule.severity, tuple(sorted(names, key=_natural)), found, rule.remedy))
        if not causes and rule.id not in not_checked:
            passed.append(rule.id)
    return Report(tuple(sorted(findings, key=lambda finding: finding.severity)), not_checked, tuple(passed))


def _found(cluster: ClusterFacts, rule: Rule) -> Iterator[tuple[Sequence[HostFacts], str]]:
    if not cluster.hosts:
        raise NotChecked("no host runs")
    if rule.scope == "cluster":
        yield from ((list(hosts), str(text)) for hosts, text in rule.judge(cluster) or ())
    else:
        yield from each(cluster.hosts, partial(_on_host, rule))


def _on_host(rule: Rule, host: HostFacts) -> Iterator[tuple[Sequence[HostFacts], str]]:
    texts = rule.judge(host) or ()
    yield from (([host], str(text)) for text in ([texts] if isinstance(texts, str) else texts))


def _natural(name: str) -> tuple[str, int, str]:
    stem = name.rstrip("0123456789")
    return stem, len(name), name
