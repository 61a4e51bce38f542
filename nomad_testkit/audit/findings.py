"""The result of an audit."""

from collections.abc import Mapping, Set
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Literal

from nomad_testkit.results.subject import Subject

Severity = Literal["error", "warning"]
"""An error is proven, and never intended. A warning can be intended, or is not confirmed."""

_OF_THE_SIZE = ("single-server", "even-voters")


@dataclass(frozen=True, slots=True)
class Finding:
    """One cause, with all hosts that have it."""

    rule: str
    severity: Severity
    hosts: tuple[str, ...]
    """Their names, as `status` prints them."""
    found: str
    """The observed value; it contains no secret."""
    remedy: str
    key: str = field(default="", repr=False)
    """What acceptances and baselines store of it in place of `found`, if its rule gives that."""
    subjects: tuple[Subject, ...] = field(default=(), repr=False, compare=False)
    """What it is about, if its rule says so."""

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types."""
        described = {**asdict(self), "hosts": list(self.hosts)}
        del described["key"], described["subjects"]
        return described


@dataclass(frozen=True, slots=True)
class Report:
    """What the rules found."""

    findings: tuple[Finding, ...] = ()
    """Errors first."""
    not_checked: Mapping[str, str] = field(default_factory=dict)
    """Why a rule could not look, by its id. A rule that could look at some hosts may have findings too."""
    passed: tuple[str, ...] = ()
    """The ids of the rules that looked everywhere and found nothing."""


def without_sizes(report: Report, resized: Set[str]) -> Report:
    """Leave out what only the number of some servers causes, since a run has chosen that, and not the team."""
    caused = [one for one in report.findings if one.rule in _OF_THE_SIZE and resized >= set(one.hosts)]
    findings = tuple(one for one in report.findings if one not in caused)
    passed = sorted({one.rule for one in caused} - {one.rule for one in findings})
    return replace(report, findings=findings, passed=(*report.passed, *passed))
