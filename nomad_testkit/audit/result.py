"""An audit's report after the project's waivers, as the command, the tests and their reports show it."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace
from datetime import date
from typing import Any, Literal, get_args

from nomad_testkit.audit.findings import Finding, Report
from nomad_testkit.audit.waivers import Waiver, is_waived
from nomad_testkit.redaction import redact
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.subject import Subject

Status = Literal["error", "warning", "expired waiver", "unused waiver", "waived", "not checked"]


@dataclass(frozen=True, slots=True)
class Entry:
    """One row of a result: a finding, a waiver that needs attention, or a rule that was not checked."""

    status: Status
    rule: str
    hosts: tuple[str, ...]
    found: str
    remedy: str = ""
    key: str = ""
    """That of its finding."""
    subjects: tuple[Subject, ...] = field(default=(), repr=False, compare=False)

    def __str__(self) -> str:
        return f"{self.rule}{' on ' if self.hosts else ''}{', '.join(self.hosts)}: {self.found}"

    def fails(self, *, strict: bool) -> bool:
        """Return whether it fails the audit."""
        return self.status == "error" or (strict and self.status == "warning")

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types."""
        described = {**asdict(self), "hosts": list(self.hosts)}
        del described["key"], described["subjects"]
        return described


@dataclass(frozen=True, slots=True)
class Result:
    """What remains of a report after waivers."""

    findings: tuple[Finding, ...]
    not_checked: Mapping[str, str]
    passed: tuple[str, ...]
    waived: tuple[tuple[Finding, Waiver], ...]
    unused: tuple[Waiver, ...]
    """Waivers without a finding, of rules that were checked everywhere."""
    expired: tuple[Waiver, ...]

    @property
    def checked_any(self) -> bool:
        """Whether any rule has come to a verdict."""
        return bool(self.passed or self.findings or self.waived)

    def entries(self) -> list[Entry]:
        """List everything but the rules that passed, the most urgent first, each text in one line."""
        entries = [
            Entry(one.severity, one.rule, one.hosts, one.found, one.remedy, one.key, one.subjects)
            for one in self.findings
        ]
        for waiver in self.expired:
            found = f"the waiver expired on {waiver.until} and no longer applies ({waiver.reason})"
            entries.append(Entry("expired waiver", waiver.rule, waiver.hosts, found, "Remove or extend the waiver."))
        for waiver in self.unused:
            found = f"the waiver matches no finding ({waiver.reason})"
            entries.append(Entry("unused waiver", waiver.rule, waiver.hosts, found, "Remove or correct the waiver."))
        for one, waiver in self.waived:
            until = f" until {waiver.until}" if waiver.until else ""
            found = f"{one.found} (waived{until}: {waiver.reason})"
            entries.append(Entry("waived", one.rule, one.hosts, found, key=one.key))
        entries += [Entry("not checked", rule, (), why) for rule, why in self.not_checked.items()]
        return [replace(entry, found=_line(entry.found), remedy=_line(entry.remedy)) for entry in entries]

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types."""
        return {
            "findings": [one.describe() for one in self.findings],
            "not_checked": [{"rule": rule, "reason": why} for rule, why in self.not_checked.items()],
            "passed": list(self.passed),
            "waived": [{**one.describe(), "waiver": waiver.describe()} for one, waiver in self.waived],
            "unused_waivers": [waiver.describe() for waiver in self.unused],
            "expired_waivers": [waiver.describe() for waiver in self.expired],
        }


def urgency(described: Mapping[str, Any]) -> int:
    """Return the key that sorts described entries, the most urgent first."""
    return get_args(Status).index(described["status"])


def apply_waivers(
    report: Report, waivers: Iterable[Waiver], groups: Mapping[str, str], today: date | None = None
) -> Result:
    """Take the waived hosts out of a report's findings, and redact its texts. `groups` has each host's group."""
    today = today or utc_today()
    findings = [replace(one, found=redact(one.found)) for one in report.findings]
    not_checked = {rule: redact(why) for rule, why in report.not_checked.items()}
    checked = {*report.passed, *(one.rule for one in findings)} - not_checked.keys()
    waived: list[tuple[Finding, Waiver]] = []
    unused, expired = [], []
    for given in waivers:
        waiver = replace(given, reason=redact(given.reason))
        if waiver.accepted().is_expired(today):
            expired.append(waiver)
            continue
        parts = [_split(one, waiver, groups, today) for one in findings]
        findings = [rest for _, rest in parts if rest is not None]
        covered = [(part, waiver) for part, _ in parts if part is not None]
        waived += covered
        if not covered and waiver.rule in checked:
            unused.append(waiver)
    return Result(tuple(findings), not_checked, report.passed, tuple(waived), tuple(unused), tuple(expired))


def _split(
    finding: Finding, waiver: Waiver, groups: Mapping[str, str], today: date
) -> tuple[Finding | None, Finding | None]:
    """Return the part of a finding that a waiver covers, and the rest."""
    if is_waived([waiver], finding.rule, "", groups, today):
        return finding, None
    covered = tuple(host for host in finding.hosts if is_waived([waiver], finding.rule, host, groups, today))
    if not covered:
        return None, finding
    rest = tuple(host for host in finding.hosts if host not in covered)
    return replace(finding, hosts=covered), replace(finding, hosts=rest) if rest else None


def _line(text: str) -> str:
    """Return text from a host as one line without control characters, which a terminal or a CI would obey."""
    return "".join(char if char.isprintable() else "?" for char in " ".join(text.split()))
