"""What one example has to tell besides its failures: acceptances, changes, warnings, and what was not tested."""

import os
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from typing import Any

from nomad_testkit.baseline.record import SUITES
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output import news
from nomad_testkit.nightly.output.caveats import THE_REAL_IMAGE, caveats_of
from nomad_testkit.nightly.output.changes import changes_of
from nomad_testkit.nightly.output.objections import grouped, topic_of
from nomad_testkit.nightly.output.summary import ExampleSummary
from nomad_testkit.plugin.baseline_hooks import REPLACED
from nomad_testkit.report.causes import Failure
from nomad_testkit.report.closing import Remark
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import NAME
from nomad_testkit.results.reasons import by_cause
from nomad_testkit.results.result import CHECK, FINDING, WARNED


def accepted(example: ExampleSummary, added: Collection[Accepted]) -> Iterator[Remark]:
    """Yield each accepted cause once, with the reasons. Inherited ones, and those `added`, have their own lines."""
    for cause, why in accepted_causes(example, lambda one: not one.is_inherited and one not in added):
        label = "accepted regression" if all(one.is_loss for one in cause.results) else "accepted failure"
        yield Remark(label, f"{cause.sentence} ({why})", topic_of(cause))


def accepted_causes(example: ExampleSummary, is_meant: Callable[[Accepted], bool]) -> Iterator[tuple[Failure, str]]:
    """Yield the failures that some acceptances cover, in the words in which they have failed, with the reasons."""
    verdict = example.run.verdict
    pairs = [pair for pair in (verdict.covered if verdict else ()) if any(map(is_meant, pair[1]))]
    results = [result for result, _ in pairs]
    for cause in grouped(replace(example.report, clusters=(), failures=tuple(by_cause(results))), results):
        values = {(one.id, value) for one in cause.results for value in one.values}
        own = [some for result, some in pairs if all((result.id, value) in values for value in result.values)]
        yield cause, "; ".join(dict.fromkeys(one.reason for some in own for one in some))


def changed(example: ExampleSummary) -> Iterator[Remark]:
    """Yield the changes that are no failures."""
    if (verdict := example.run.verdict) is None:
        return
    losses = news.differences_of([*verdict.failures, *(result for result, _ in verdict.accepted)])
    # A loss that is reported by its effect, as with a limit that a job exceeds, is still the edit.
    by_effect = [one for one in news.differences_of(verdict.results) if one.is_loss and one not in losses]
    replaced = [address for test in example.report.tests for name, address in test.properties if name == REPLACED]
    for change in changes_of([*news.changes(verdict), *(one for one in by_effect if one.group != SUITES)], replaced):
        yield Remark("changed", change.title, "", lines=change.lines, is_edit=change.is_edit)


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


def untested(example: ExampleSummary) -> list[Remark]:
    """List what a reader would otherwise take for tested. A stand-in that may be at fault has its own line."""
    every = caveats_of(example.run, example.report)
    return [one for one in every if not (example.stand_ins and one.topic == THE_REAL_IMAGE)]
