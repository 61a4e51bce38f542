"""Apply rules to facts, and merge what they find into one finding per cause."""

import inspect
import re
import traceback
from collections.abc import Sequence
from dataclasses import dataclass, field

from nomad_testkit.audit.facts import ClusterFacts, Found, HostFacts, Said
from nomad_testkit.audit.findings import Finding, Report, Severity
from nomad_testkit.audit.rule import About, Keyed, NotChecked, Rule, Suspicion
from nomad_testkit.redaction import redact
from nomad_testkit.results.subject import Subject

_MEASURE = re.compile(r"(?<![\w./=-])-?\d[\d.:-]*(?![\w/])|\b(tcp|udp)\b")
"""A number or date by itself, or a protocol: these vary between the effects of one cause."""
_VARIANTS = 3


@dataclass
class _Cause:
    """What a rule has said of one cause, on all hosts."""

    hosts: set[str] = field(default_factory=set)
    texts: dict[str, None] = field(default_factory=dict)
    subjects: set[Subject] = field(default_factory=set)

    def finding(self, rule: Rule, severity: Severity, key: str) -> Finding:
        found = "; ".join([*self.texts][:_VARIANTS]) + ("; ..." if len(self.texts) > _VARIANTS else "")
        hosts = tuple(sorted(self.hosts, key=_natural))
        return Finding(rule.id, severity, hosts, found, rule.remedy, key, tuple(sorted(self.subjects)))


def judge(cluster: ClusterFacts, rules: Sequence[Rule]) -> Report:
    """Judge the facts by each rule. One that raises anything but NotChecked is an error, and is not checked."""
    findings, not_checked, passed = [], {}, []
    for rule in rules:
        causes: dict[tuple[Severity, str, str], _Cause] = {}
        crash = ""
        for look in _looks(cluster, rule):
            try:
                for hosts, said in look:
                    subjects, keyed = (said.subjects, said.text) if isinstance(said, About) else ((), said)
                    key, text = (redact(keyed.key), keyed.text) if isinstance(keyed, Keyed) else ("", keyed)
                    severity = "warning" if isinstance(text, Suspicion) else rule.severity
                    cause = causes.setdefault((severity, key, _MEASURE.sub("", str(text))), _Cause())
                    cause.hosts.update(host.name for host in hosts)
                    cause.texts[redact(str(text))] = None
                    cause.subjects.update(one.with_names(redact) for one in subjects)
            except NotChecked as why:
                not_checked[rule.id] = redact(str(why))
            except Exception as error:
                crash = redact(f"the rule failed at {_place(rule, error)}: {type(error).__name__}: {error}")
        if crash:
            not_checked[rule.id] = crash  # a waiver of the rule must not hide it
            findings.append(Finding(rule.id, "error", (), crash, "Correct the rule."))
        findings += [cause.finding(rule, severity, key) for (severity, key, _), cause in causes.items()]
        if not causes and rule.id not in not_checked:
            passed.append(rule.id)
    return Report(tuple(sorted(findings, key=lambda finding: finding.severity)), not_checked, tuple(passed))


def _looks(cluster: ClusterFacts, rule: Rule) -> list[Found]:
    """List a rule's applications, which start when they are iterated; one that raises does not end the others."""
    if rule.scope == "cluster" or not cluster.hosts:
        return [_on_cluster(rule, cluster)]
    return [_on_host(rule, host) for host in cluster.hosts]


def _on_cluster(rule: Rule, cluster: ClusterFacts) -> Found:
    if not cluster.hosts:
        raise NotChecked("no host runs")
    yield from ((list(hosts), text) for hosts, text in rule.judge(cluster) or ())


def _on_host(rule: Rule, host: HostFacts) -> Found:
    texts = rule.judge(host) or ()
    yield from (([host], text) for text in ([texts] if isinstance(texts, Said) else texts))


def _place(rule: Rule, error: Exception) -> str:
    """Return the last line of the rule's own file that led to an error, or else where the rule is defined."""
    code = getattr(inspect.unwrap(rule.judge), "__code__", None)
    frames = traceback.extract_tb(error.__traceback__)
    file, first = (code.co_filename, code.co_firstlineno) if code else (frames[-1].filename, 0)
    return f"{file}:{next((frame.lineno for frame in reversed(frames) if frame.filename == file), first)}"


def _natural(name: str) -> tuple[str, int, str]:
    stem = name.rstrip("0123456789")
    return stem, len(name), name
