"""What one example has to tell besides its failures: acceptances, changes, warnings, and what was not tested."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Any

from nomad_testkit.baseline.record import SUITES, THE_AMI
from nomad_testkit.downloads.agents.versions import never_run
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output import news
from nomad_testkit.nightly.output.changes import change_lines
from nomad_testkit.nightly.output.objections import grouped, successors, topic_of
from nomad_testkit.nightly.output.summary import ExampleSummary
from nomad_testkit.report.closing import Remark
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import NAME
from nomad_testkit.results.reasons import by_cause
from nomad_testkit.results.result import CHECK, FINDING, JOB, WARNED
from nomad_testkit.substitutions import stand_in_warnings
from nomad_testkit.words import counted

NOT_TESTED = "not tested"
_LONGEST_TOPIC = 30


def accepted(example: ExampleSummary, shown: Collection[Accepted]) -> Iterator[Remark]:
    """Yield each accepted cause once, with the reasons. Inherited ones, and those `shown`, have their own lines."""
    report, verdict = example.report, example.run.verdict
    covered = verdict.covered if verdict else ()
    pairs = [pair for pair in covered if any(not one.is_inherited and one not in shown for one in pair[1])]
    for cause in grouped(replace(report, clusters=(), failures=tuple(by_cause(result for result, _ in pairs)))):
        values = {(one.id, value) for one in cause.results for value in one.values}
        own = [some for result, some in pairs if all((result.id, value) in values for value in result.values)]
        why = "; ".join(dict.fromkeys(one.reason for some in own for one in some))
        label = "accepted regression" if all(one.is_loss for one in cause.results) else "accepted failure"
        yield Remark(label, f"{cause.sentence} ({why})", topic_of(cause))


def changed(example: ExampleSummary) -> Iterator[Remark]:
    """Yield the changes that no failure mentions."""
    run, report = example.run, example.report
    if run.verdict is None:
        return
    changes = news.changes(run.verdict)
    mentioned = [one for cause in grouped(report) for one in successors(cause.results, changes)]
    culprits = run.investigation.culprits if run.investigation else ()
    mentioned += [one for one in changes if one.group.startswith(THE_AMI) and one.key in culprits]
    losses = news.differences_of([*run.verdict.failures, *(result for result, _ in run.verdict.accepted)])
    # A loss that is reported by its effect, as with a limit that a job exceeds, is still the edit.
    every = news.differences_of(run.verdict.results)
    changes += [one for one in every if one.is_loss and one not in losses and one.group != SUITES]
    states = [state for cluster in report.clusters for state in cluster.states]
    groups = {host["group"] for state in states for host in state.get("hosts", ())}
    for line in change_lines([one for one in changes if one not in mentioned], losses, groups):
        yield Remark("changed", line, "")


def warnings(example: ExampleSummary) -> Iterator[Remark]:
    """Yield the new warnings of checks, and the acceptances that should be removed."""
    if (verdict := example.run.verdict) is None:
        return
    said = {one.id for one in example.run.start.baseline.results}
    for result in verdict.results:
        if (result.kind, result.outcome) == (CHECK, WARNED) and result.id not in said:
            yield Remark("warning", result.cause, result.cause.partition(": ")[0])
    for one in verdict.expired:
        text = f"{one.id}, {one.subject}; extend or remove it in {_file_of(one)}"
        yield Remark(f"expired on {one.until}", text, "expired acceptances")
    for one in verdict.spent:
        text = f"{one.id}, {one.subject}, matches no failure; remove it from {_file_of(one)}"
        yield Remark("spent", text, "spent acceptances")


def _file_of(acceptance: Accepted) -> str:
    return os.path.relpath(acceptance.file) if acceptance.file else NAME


def audit_warnings(example: ExampleRun) -> list[Mapping[str, Any]]:
    """List the entries of the audit that only warn, and that the verdict has neither as failed nor as accepted."""
    if not (example.verdict and example.tested and example.tested.report):
        return []
    failed = [*example.verdict.failures, *(result for result, _ in example.verdict.accepted)]
    rules = {one.subject for one in failed if one.kind == FINDING}
    entries = [entry for test in example.tested.report.tests for entry in test.findings]
    return [one for one in entries if one["status"] not in ("waived", "not checked") and one["rule"] not in rules]


def untested(example: ExampleSummary) -> Iterator[Remark]:
    """Yield what a reader would otherwise take for tested; what is the same every night comes last."""
    run, report = example.run, example.report
    verdict, start, jobs = run.verdict, run.start, news.job_rows(report)
    if verdict and verdict.missing:
        suites = dict.fromkeys(subject.partition("::")[0] for subject in verdict.missing)
        tests = counted(len(verdict.missing), "test")
        which = verdict.missing[0] if len(verdict.missing) == 1 else f"{tests} of {', '.join(suites)}"
        yield Remark("not releasable", f"no result for {which}", tests)
    failed = {one.subject for one in verdict.failures if one.kind == JOB} if verdict else set()
    if unjudged := [row.job for row in jobs if not (row.is_judged or row.job in failed)]:
        topic = f"{len(unjudged)} of {counted(len(jobs), 'job')}"
        yield Remark(NOT_TESTED, f"{topic}: {', '.join(unjudged)}", topic)
    if run.no_rollout:
        yield Remark("no rollout", run.no_rollout, "the rollout")
    if verdict:
        if start.exists or start.baseline.file:  # or else the line of the versions says that nothing is compared
            for line in news.not_compared(run, report):
                yield Remark("not compared", line, "a part of the comparison")
        yield from (Remark(NOT_TESTED, line, "tests that cannot run here") for line in news.excused_lines(verdict))
        yield from (Remark("note", line, "a part of the upgrade") for line in (*start.notes, *start.baseline.notes))
    for line in never_run(cluster.versions for cluster in report.clusters):
        yield Remark("note", line, "nomad_testkit with these agents")
    for line in report.substitutions:
        if not (example.stand_ins and stand_in_warnings([line])):
            title = "the real image" if stand_in_warnings([line]) else line.partition(": ")[0]
            yield Remark(NOT_TESTED, line, title if len(title) <= _LONGEST_TOPIC else "what was substituted")
