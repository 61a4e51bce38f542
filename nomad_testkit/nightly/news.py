"""What is new tonight: the cluster's record and the suites' results, compared with the baseline."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from nomad_testkit.baseline.comparison import Comparison, Difference, compare, lines
from nomad_testkit.baseline.record import FINDINGS, JOBS, SUITES, Group, Record, Value, read_record
from nomad_testkit.baseline.sources.findings import facts_of
from nomad_testkit.baseline.wording import safe_key
from nomad_testkit.nightly.build import Built
from nomad_testkit.nightly.project import Project
from nomad_testkit.plugin.baseline_hooks import KNOWN, known_line
from nomad_testkit.report.model import RunReport

_AUDIT = "test_audit.py"
_MOST_CHANGES = 20
"""The lines of the verdict for differences that are no losses; the JSON has all."""


@dataclass(frozen=True)
class News:
    """Tonight's record, and how it differs from the baseline."""

    record: Record | None = None
    """None if the cluster was not observed."""
    comparison: Comparison = field(default_factory=Comparison)
    is_accepted: bool = False
    known_warnings: Sequence[str] = ()
    """The rule of each warning that the baseline has too."""

    @property
    def losses_of_suites(self) -> list[Difference]:
        """The losses that no test can see: they are in the results of the tests."""
        return [] if self.is_accepted else [loss for loss in self.comparison.losses if loss.group == SUITES]

    def lines(self) -> list[str]:
        """Describe it, the most urgent first."""
        heading = "accepted loss" if self.is_accepted else "lost"
        found = [f"{heading}: {line}" for line in lines(self.comparison.losses)]
        changes = lines(self.comparison.others)
        found += [f"changed: {line}" for line in changes[:_MOST_CHANGES]]
        if len(changes) > _MOST_CHANGES:
            found.append(f"changed: {len(changes) - _MOST_CHANGES} more, see night.json")
        found += [f"not compared: {line}" for line in self.comparison.not_compared]
        if self.known_warnings:
            found.append(known_line(list(self.known_warnings)))
        return found


def news_of(project: Project, built: Built, report: RunReport) -> News:
    """Compare the record that the session has written. Raise TestkitError."""
    known = [rule for test in report.tests for name, rule in test.properties if name == KNOWN]
    if not project.places.baseline.exists():
        return News(known_warnings=known)
    record = read_record(project.places.baseline)
    # After a failure, or with only some tests, a missing result says nothing.
    if report.outcome == "passed" and not project.is_partial:
        record = replace(record, groups={**record.groups, SUITES: _results(report)})
    if built.baseline is None:
        return News(record, Comparison(not_compared=[f"everything: {built.no_baseline}"]))
    return News(record, compare(read_record(built.baseline), record), project.settings.accept_losses, known)


def _results(report: RunReport) -> Group:
    """Return the jobs' rows and HTTP statuses, and the warnings of other tests than the audit's."""
    jobs: dict[str, Value] = {}
    for event in (event for event in report.jobs if not event.change):
        jobs[safe_key(event.job)] = event.after
        jobs |= {safe_key(f"{event.job}: {page}"): status for page, status in event.statuses.items() if status}
    others = [test for test in report.tests if _AUDIT not in test.nodeid]
    entries = [entry for test in others for entry in test.findings]
    warnings = [(entry["rule"], entry["found"]) for entry in entries if entry["status"] == "warning"]
    return Group({JOBS: jobs, FINDINGS: facts_of(warnings)})
