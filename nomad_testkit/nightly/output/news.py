"""What a verdict has to tell, as lines and as JSON: failures, acceptances, changes, and what was not judged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import groupby
from typing import Any

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIGURATION, SUITES, THE_AMI
from nomad_testkit.bundled_suites import COMPARE
from nomad_testkit.nightly.revisions.build import Built
from nomad_testkit.plugin.baseline_hooks import NOT_COMPARED
from nomad_testkit.report.causes import Failure, whole_parts
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.acceptances import EVERY_LOSS, accept_command
from nomad_testkit.results.result import CHECK, JOB, NOT_JUDGED, PASSED, TEST, Result
from nomad_testkit.results.verdict import GONE, Verdict

_MOST_MISSING = 3
"""The JSON has all."""


def all_change_lines(verdict: Verdict) -> list[str]:
    """List every difference that is no loss, by view and section."""
    found = []
    for title, some in by_view(changes(verdict)).items():
        found.append(f"{len(some)} in {title}")
        for (group, section), alike in groupby(sorted(some, key=_heading), _heading):
            found.append(f"  {section}" if group == title else f"  {section} on {group}")
            found += [f"    {str(one).removeprefix(f'{section}: ')}" for one in alike]
    return found


def _heading(difference: Difference) -> tuple[str, str]:
    return difference.group, difference.section


def by_view(differences: Iterable[Difference]) -> dict[str, list[Difference]]:
    """Group differences by whether they are in an AMI, the cluster or the configuration."""
    views: dict[str, list[Difference]] = {}
    for one in differences:
        is_view = one.group == CONFIGURATION or one.group.startswith(THE_AMI)
        views.setdefault(one.group if is_view else "the cluster", []).append(one)
    return dict(sorted(views.items()))


def unjudged_lines(verdict: Verdict) -> list[str]:
    """Describe the planned tests without a result, and what only this machine could not judge."""
    found = []
    if missing := verdict.missing:
        more = f" and {len(missing) - _MOST_MISSING} more" if len(missing) > _MOST_MISSING else ""
        found.append(f"not releasable: no result for {', '.join(missing[:_MOST_MISSING])}{more}")
    return [*found, *excused_lines(verdict)]


def excused_lines(verdict: Verdict) -> list[str]:
    """Describe what only this machine could not judge."""
    return [
        f"{count} of the last good night's tests cannot run here, which is no loss: {excuse}"
        for excuse, count in Counter(one.excuse for one in verdict.excused).items()
    ]


def changes(verdict: Verdict) -> list[Difference]:
    """List the differences that are no losses."""
    return [one for one in differences_of(verdict.results) if not one.is_loss]


def not_compared(report: RunReport, built: Built) -> list[str]:
    """List the parts of the cluster that had no baseline, or could not be observed."""
    if built.no_baseline and any(test.bundled_module == COMPARE.name and not test.bad for test in report.tests):
        return [f"everything: {built.no_baseline}"]
    of_tests = [text for test in report.tests for name, text in test.properties if name == NOT_COMPARED]
    return [*of_tests, *built.not_compared]


def differences_of(results: Iterable[Result]) -> list[Difference]:
    """List each once: the comparison and the rollout may see the same one."""
    found = [Difference(**fields) for result in results for fields in result.differences]
    return list({(one.group, one.section, one.key): one for one in found}.values())


def described_failure(failure: Failure) -> dict[str, Any]:
    """Return all that is known of a failure, in JSON types."""
    details = dict.fromkeys([failure.details, *(one.details for one in failure.results)])
    return {
        "id": failure.results[0].id if failure.results else None,
        "cause": failure.sentence,
        "details": "\n".join(filter(None, details)),
        "remedy": " ".join(failure.remedies),
        "tests": [test.nodeid for test in failure.tests],
        "accept": accept_command(failure.results) or None,
        "results": [described_result(one) for one in failure.results],
    }


def described_result(result: Result) -> dict[str, Any]:
    """Return a result with its whole cause, in JSON types."""
    return {**result.describe(), "cause": "; ".join(whole_parts(result.cause, result.details))}


def described_losses(verdict: Verdict) -> list[dict[str, Any]]:
    """Return the losses that no entry of the repository's file accepts, in JSON types."""
    results = [*verdict.failures, *(one for one, acceptances in verdict.accepted if EVERY_LOSS in acceptances)]
    losses = [one.describe() for one in differences_of(results)]
    for one in results:
        if one.is_loss and one.kind in (TEST, JOB, CHECK):
            old, new = "works" if one.kind == JOB else PASSED, None if GONE in one.values else NOT_JUDGED
            loss = Difference(SUITES, f"{one.kind}s", one.subject, old, new, is_loss=True, detail=one.cause)
            losses.append({**loss.describe(), "id": one.id})
    return losses


def described_acceptances(verdict: Verdict) -> list[dict[str, Any]]:
    """Return each acceptance with its state, in JSON types."""
    used = dict.fromkeys(
        one for _, acceptances in verdict.accepted for one in acceptances if one.id and not one.is_inherited
    )
    return [
        {"id": one.id, "subject": one.subject, "reason": one.reason, "state": state}
        for state, some in (("used", list(used)), ("spent", verdict.spent), ("expired", verdict.expired))
        for one in some
    ]
