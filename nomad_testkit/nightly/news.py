"""What a verdict has to tell, as lines and as JSON: failures, acceptances, changes, and what was not judged."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Any

from nomad_testkit.baseline.difference import Difference, by_line, lines
from nomad_testkit.baseline.record import CONFIGURATION, SUITES, THE_AMI
from nomad_testkit.nightly.build import Built
from nomad_testkit.plugin.baseline_hooks import KNOWN, NOT_COMPARED, known_line
from nomad_testkit.report.causes import Failure, causes, shortened, where_and_remedy
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.acceptances import EVERY_LOSS, accept_command
from nomad_testkit.results.accepted_file import NAME
from nomad_testkit.results.result import CHECK, FACT, JOB, NOT_JUDGED, PASSED, TEST, WARNED, Result
from nomad_testkit.results.verdict import GONE, Verdict

_MOST_CHANGES, _MOST_MISSING = 4, 3
"""The JSON has all."""


def news_lines(verdict: Verdict, report: RunReport, built: Built) -> list[str]:
    """Describe a verdict, the most urgent first; `report` has its failures."""
    found = list(_failure_lines(verdict, report))
    for result, acceptances in verdict.accepted:
        reasons = "; ".join(dict.fromkeys(one.reason for one in acceptances))
        cause = "; ".join(lines(_differences([result]))) or result.cause
        found.append(f"accepted {'loss' if result.is_loss else 'failure'}: {shortened(cause)} ({reasons})")
    found += [
        f"expired on {one.until}: {one.id}, {one.subject}; extend or remove it in {NAME}" for one in verdict.expired
    ]
    found += [f"spent: {one.id}, {one.subject}, matches no failure; remove it from {NAME}" for one in verdict.spent]
    found += _change_lines(changes(verdict))
    said = {one.id for one in built.remembered.results} if built.remembered else set()
    warned = [one for one in verdict.results if (one.kind, one.outcome) == (CHECK, WARNED)]
    found += [f"warning: {one.cause}" for one in warned if one.id not in said]
    found += [f"not compared: {line}" for line in not_compared(report, built)]
    if known := [rule for test in report.tests for name, rule in test.properties if name == KNOWN]:
        found.append(known_line(known))
    return ["".join(char if char.isprintable() else " " for char in line) for line in found]


def _change_lines(differences: Sequence[Difference]) -> Iterator[str]:
    """Yield a few lines for each view, so that none crowds out the others."""
    for title, some in _by_view(differences).items():
        changed = lines(some)
        yield from (f"changed: {shortened(line)}" for line in changed[:_MOST_CHANGES])
        if len(changed) > _MOST_CHANGES:
            yield f"changed: {len(changed) - _MOST_CHANGES} more in {title}, see the report"


def all_change_lines(verdict: Verdict) -> list[str]:
    """List every difference that is no loss, by view and section."""
    found = []
    for title, some in _by_view(changes(verdict)).items():
        found.append(f"{len(some)} in {title}")
        for (group, section), alike in groupby(sorted(some, key=_heading), _heading):
            found.append(f"  {section}" if group == title else f"  {section} on {group}")
            found += [f"    {str(one).removeprefix(f'{section}: ')}" for one in alike]
    return found


def _heading(difference: Difference) -> tuple[str, str]:
    return difference.group, difference.section


def _by_view(differences: Iterable[Difference]) -> dict[str, list[Difference]]:
    views: dict[str, list[Difference]] = {}
    for one in differences:
        is_view = one.group == CONFIGURATION or one.group.startswith(THE_AMI)
        views.setdefault(one.group if is_view else "the cluster", []).append(one)
    return dict(sorted(views.items()))


def _failure_lines(verdict: Verdict, report: RunReport) -> Iterator[str]:
    """Yield each failure with its command. Many lost facts share a line."""
    facts = [one for one in verdict.failures if one.kind == FACT and one.differences]
    for failure in causes(replace(report, failures=tuple(one for one in verdict.failures if one not in facts))):
        is_loss = bool(failure.results) and all(one.is_loss for one in failure.results)
        yield f"{'lost' if is_loss else 'failure'}: {shortened(failure.sentence)}"
        if not is_loss and failure.tests:
            yield where_and_remedy(failure)
        if command := accept_command(failure.results):
            yield f"   to accept it: {command}"
    for line, differences in by_line(_differences(facts)).items():
        yield f"lost: {line}"
        yield f"   to accept it: {accept_command([one.result() for one in differences])}"


def unjudged_lines(verdict: Verdict) -> list[str]:
    """Describe the planned tests without a result, and what only this machine could not judge."""
    found = []
    if missing := verdict.missing:
        more = f" and {len(missing) - _MOST_MISSING} more" if len(missing) > _MOST_MISSING else ""
        found.append(f"not releasable: no result for {', '.join(missing[:_MOST_MISSING])}{more}")
    for excuse, count in Counter(one.excuse for one in verdict.excused).items():
        found.append(f"{count} of the last good night's tests cannot run here, which is no loss: {excuse}")
    return found


def changes(verdict: Verdict) -> list[Difference]:
    """List the differences that are no losses."""
    return [one for one in _differences(verdict.results) if not one.is_loss]


def not_compared(report: RunReport, built: Built) -> list[str]:
    """List the parts of the cluster that had no baseline, or could not be observed."""
    if built.no_baseline and any(test.bundled_module == "test_compare" and not test.bad for test in report.tests):
        return [f"everything: {built.no_baseline}"]
    of_tests = [text for test in report.tests for name, text in test.properties if name == NOT_COMPARED]
    return [*of_tests, *built.not_compared]


def _differences(results: Iterable[Result]) -> list[Difference]:
    """The comparison and the rollout may see the same one."""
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
        "results": [one.describe() for one in failure.results],
    }


def described_losses(verdict: Verdict) -> list[dict[str, Any]]:
    """Return the losses that no entry of the repository's file accepts, in JSON types."""
    results = [*verdict.failures, *(one for one, acceptances in verdict.accepted if EVERY_LOSS in acceptances)]
    losses = [one.describe() for one in _differences(results)]
    for one in results:
        if one.is_loss and one.kind in (TEST, JOB, CHECK):
            old, new = "works" if one.kind == JOB else PASSED, None if GONE in one.values else NOT_JUDGED
            loss = Difference(SUITES, f"{one.kind}s", one.subject, old, new, is_loss=True, detail=one.cause)
            losses.append({**loss.describe(), "id": one.id})
    return losses


def described_acceptances(verdict: Verdict) -> list[dict[str, Any]]:
    """Return each acceptance with its state, in JSON types."""
    used = dict.fromkeys(one for _, acceptances in verdict.accepted for one in acceptances if one.id)
    return [
        {"id": one.id, "subject": one.subject, "reason": one.reason, "state": state}
        for state, some in (("used", list(used)), ("spent", verdict.spent), ("expired", verdict.expired))
        for one in some
    ]
