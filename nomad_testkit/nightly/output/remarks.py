"""What one example has to tell besides its failures: acceptances, changes, warnings, and what was not tested."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import zip_longest
from typing import Any

from nomad_testkit.baseline.difference import Difference, by_line
from nomad_testkit.baseline.record import FINDINGS, THE_AMI, kind_of
from nomad_testkit.baseline.sources.findings import rule_of
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output import news, summary
from nomad_testkit.nightly.output.objections import grouped, successors, topic_of
from nomad_testkit.report.closing import Remark
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.words import counted
from nomad_testkit.results.accepted_file import NAME
from nomad_testkit.results.reasons import by_cause
from nomad_testkit.results.result import CHECK, FINDING, WARNED
from nomad_testkit.substitutions import stand_in_warnings

NOT_TESTED = "not tested"
_LONGEST_TOPIC = 30


def accepted(example: Night, report: RunReport) -> Iterator[Remark]:
    """Yield each accepted cause once, with the reasons."""
    pairs = example.verdict.covered if example.verdict else ()
    if example.review:  # these have their own lines
        added = example.review.added_acceptances
        pairs = [pair for pair in pairs if any(not one.is_inherited and one not in added for one in pair[1])]
    for cause in grouped(replace(report, clusters=(), failures=tuple(by_cause(result for result, _ in pairs)))):
        values = {(one.id, value) for one in cause.results for value in one.values}
        own = [some for result, some in pairs if all((result.id, value) in values for value in result.values)]
        why = "; ".join(dict.fromkeys(one.reason for some in own for one in some))
        label = "accepted loss" if all(one.is_loss for one in cause.results) else "accepted failure"
        yield Remark(label, f"{cause.sentence} ({why})", topic_of(cause))


def changed(example: Night, report: RunReport) -> Iterator[Remark]:
    """Yield the changes that no failure mentions. The views take turns, so that none crowds out another."""
    changes = news.changes(example.verdict) if example.verdict else []
    mentioned = [one for cause in grouped(report) for one in successors(cause.results, changes)]
    gone = {one.key for one in news.differences_of(report.failures or ()) if one.new is None}
    mentioned += [one for one in changes if one.group.startswith(THE_AMI) and one.new is None and one.key in gone]
    culprits = example.investigation.culprits if example.investigation else ()
    mentioned += [one for one in changes if one.group.startswith(THE_AMI) and one.key in culprits]
    views = []
    for some in news.by_view(one for one in changes if one not in mentioned).values():
        # By section, and two at a time, so that the halves of a rename stay together.
        ordered = sorted(some, key=lambda one: (one.section, None not in (one.old, one.new)))
        sections: dict[str, list[Remark]] = {}
        for line, (first, *_) in by_line(ordered).items():
            sections.setdefault(first.section, []).append(Remark("changed", line, _topic(first)))
        views.append([lines[at : at + 2] for lines in sections.values() for at in range(0, len(lines), 2)])
    for turn in zip_longest(*views):
        for pair in filter(None, turn):
            yield from pair


def _topic(change: Difference) -> str:
    """A resource is known by its type and name, without the modules that have it."""
    if kind_of(change.section) == "resource":
        return re.sub(r"^resource (module\.[^.]+\.)*", "", change.section)
    return rule_of(change.key) if change.section == FINDINGS else change.key


def warnings(example: Night, report: RunReport) -> Iterator[Remark]:
    """Yield the new warnings of checks, and the acceptances that should be removed."""
    if (verdict := example.verdict) is None:
        return
    earlier = example.built.remembered if example.built else None
    said = {one.id for one in earlier.results} if earlier else set()
    for result in verdict.results:
        if (result.kind, result.outcome) == (CHECK, WARNED) and result.id not in said:
            yield Remark("warning", result.cause, result.cause.partition(": ")[0])
    for one in verdict.expired:
        text = f"{one.id}, {one.subject}; extend or remove it in {NAME}"
        yield Remark(f"expired on {one.until}", text, "expired acceptances")
    for one in verdict.spent:
        text = f"{one.id}, {one.subject}, matches no failure; remove it from {NAME}"
        yield Remark("spent", text, "spent acceptances")


def audit_warnings(example: Night) -> list[Mapping[str, Any]]:
    """List the entries of the audit that only warn, and that the verdict has neither as failed nor as accepted."""
    if not (example.verdict and example.tested and example.tested.report):
        return []
    failed = [*example.verdict.failures, *(result for result, _ in example.verdict.accepted)]
    rules = {one.subject for one in failed if one.kind == FINDING}
    entries = [entry for test in example.tested.report.tests for entry in test.findings]
    return [one for one in entries if one["status"] not in ("waived", "not checked") and one["rule"] not in rules]


def untested(example: Night, report: RunReport) -> Iterator[Remark]:
    """Yield what a reader would otherwise take for tested; what is the same every night comes last."""
    verdict, built, jobs = example.verdict, example.built, summary.job_rows(example)
    if verdict and verdict.missing:
        suites = dict.fromkeys(subject.partition("::")[0] for subject in verdict.missing)
        tests = counted(len(verdict.missing), "test")
        which = verdict.missing[0] if len(verdict.missing) == 1 else f"{tests} of {', '.join(suites)}"
        yield Remark("not releasable", f"no result for {which}", tests)
    if unjudged := [row.job for row in jobs if not row.is_judged]:
        topic = f"{len(unjudged)} of {counted(len(jobs), 'job')}"
        yield Remark(NOT_TESTED, f"{topic}: {', '.join(unjudged)}", topic)
    if example.no_rollout:
        yield Remark("no rollout", example.no_rollout, "the rollout")
    if verdict and built:
        if built.start or built.baseline:  # or else the line of the versions says that nothing is compared
            for line in news.not_compared(report, built):
                yield Remark("not compared", line, "a part of the comparison")
        yield from (Remark(NOT_TESTED, line, "tests that cannot run here") for line in news.excused_lines(verdict))
        yield from (Remark("note", line, "a part of the upgrade") for line in built.notes)
    is_blamed = bool(summary.stand_ins(example, report))
    for line in report.substitutions:
        if not (is_blamed and stand_in_warnings([line])):
            title = line.partition(": ")[0]
            yield Remark(NOT_TESTED, line, title if len(title) <= _LONGEST_TOPIC else "what was substituted")
