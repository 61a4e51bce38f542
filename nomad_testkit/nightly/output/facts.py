"""Write night.json, the verdict for scripts."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import SUITES
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly.night import ExampleRun, Night, Step
from nomad_testkit.nightly.output import news, remarks
from nomad_testkit.nightly.output.news import differences_of
from nomad_testkit.nightly.output.review_lines import inherited_failures, left_to_night, reused_suites
from nomad_testkit.nightly.output.summary import ExampleSummary, StepFailure, Summary
from nomad_testkit.nightly.request import write_artifact
from nomad_testkit.nightly.verdict import left_jobs
from nomad_testkit.report.causes import Failure, causes, whole_parts
from nomad_testkit.report.closing import of_example
from nomad_testkit.report.jobs import judged_line
from nomad_testkit.results.acceptances import EVERY_LOSS, accept_command
from nomad_testkit.results.result import CHECK, JOB, NOT_JUDGED, PASSED, TEST, Result
from nomad_testkit.results.verdict import GONE, Verdict
from nomad_testkit.words import short_list

_SINGLE = "default"
"""The name of an AMI that is no part of a set."""
_OF_EACH = ("steps", "failures", "losses", "changes", "acceptances", "results")
"""The facts that are lists of objects; those of a further example get its name."""
_LINES = ("changed", "not_compared", "missing", "not_judged", "notes")
_MOST_MISSING = 3


def write_facts(summary: Summary) -> None:
    """Write the file. Raise OSError."""
    text = json.dumps(facts_of(summary), indent=2) + "\n"
    for places in summary.first.run.places.with_shared:
        write_artifact(places.facts, text)


def facts_of(summary: Summary) -> dict[str, Any]:
    """Return the verdict in JSON types."""
    night = summary.night
    found = {"passed": night.passed, "releasable": night.is_releasable, **_of_example(summary.first)}
    for row in summary.rows:
        own = _of_example(row)
        for key in _OF_EACH:
            found[key] += [{**entry, "example": row.name} for entry in own[key]]
        for key in _LINES:
            found[key] += [of_example(row.name, line) for line in own[key]]
        for key in ("culprits", "substitutions"):
            found[key] = list(dict.fromkeys([*found[key], *own[key]]))
        found["search"] = found["search"] or own["search"]
    if night.review:
        found["not_compared"] += night.review.change.not_compared
    return {**found, "examples": list(map(asdict, summary.table)), "review": _of_review(night)}


def _of_example(example: ExampleSummary) -> dict[str, Any]:
    run, report, verdict = example.run, example.report, example.run.verdict
    jobs = news.job_rows(report)
    return {
        "ami": run.candidate.amis.get(""),
        "amis": {name or _SINGLE: ami for name, ami in run.candidate.amis.items()},
        "from_amis": {name or _SINGLE: ami for name, ami in run.start.amis.items()},
        "suites": list(run.plan.suites) if run.plan else [],
        "steps": [
            {"name": step.name, "passed": _has_passed(step, example), "seconds": round(step.seconds, 1)}
            for step in run.steps
        ],
        "failures": [_described_failure(cause, example.steps) for cause in causes(report)],
        "culprits": list(run.investigation.culprits) if run.investigation else [],
        "search": run.investigation.describe() if run.investigation else None,
        "losses": _described_losses(verdict) if verdict else [],
        "changes": [change.describe() for change in news.changes(verdict)] if verdict else [],
        "changed": ["\n".join([one.text, *one.lines]) for one in remarks.changed(example)],
        "not_compared": news.not_compared(run, report),
        "acceptances": _described_acceptances(verdict) if verdict else [],
        "missing": list(verdict.missing) if verdict else [],
        "not_judged": list(verdict.cut_short) if verdict else [],
        "jobs": {"judged": sum(row.is_judged for row in jobs), "total": len(jobs)},
        "notes": [*example.stand_ins, *_notes(run, jobs), *example.warnings],
        "report": str(run.places.report),
        "substitutions": list(report.substitutions),
        "results": [_described_result(one) for one in verdict.results] if verdict else [],
    }


def _has_passed(step: Step, example: ExampleSummary) -> bool:
    if step.name == "suites" and example.run.tested and example.run.tested.status:
        return False
    if step.name == "verdict":
        return all(one.name != step.name for one in example.steps)
    return step.error is None


def _notes(run: ExampleRun, jobs: Sequence[JobEvent]) -> Iterator[str]:
    """Yield what a reader would otherwise take for tested."""
    if jobs:
        yield judged_line(jobs)
    if run.clusters:
        yield str(run.clusters)
    if run.no_rollout:
        yield f"no rollout: {run.no_rollout}"
    if run.verdict is None:
        return
    if run.verdict.missing:
        yield f"not releasable: no result for {short_list(run.verdict.missing, _MOST_MISSING)}"
    yield from (*news.excused_lines(run.verdict), *run.start.notes, *run.start.baseline.notes)


def _described_failure(failure: Failure, steps: Sequence[StepFailure]) -> dict[str, Any]:
    """Return all that is known of a failure, in JSON types."""
    details = dict.fromkeys([failure.details, *(one.details for one in failure.results)])
    failed = [one.nodeid for one in failure.tests] + [one.nodeid for one in steps]
    tests = dict.fromkeys(nodeid for one in failure.results for nodeid in one.tests if nodeid in failed)
    return {
        "id": failure.results[0].id if failure.results else None,
        "cause": failure.sentence,
        "details": "\n".join(filter(None, details)),
        "remedy": " ".join(failure.remedies),
        "tests": list(tests),
        "accept": accept_command(failure.results) or None,
        "results": [_described_result(one) for one in failure.results],
    }


def _described_result(result: Result) -> dict[str, Any]:
    """Return a result with its whole cause, in JSON types."""
    return {**result.describe(), "cause": "; ".join(whole_parts(result.cause, result.details))}


def _described_losses(verdict: Verdict) -> list[dict[str, Any]]:
    """Return the losses that no entry of the repository's file accepts, in JSON types."""
    results = [*verdict.failures, *(one for one, acceptances in verdict.accepted if EVERY_LOSS in acceptances)]
    losses = [one.describe() for one in differences_of(results)]
    for one in results:
        if one.is_loss and one.kind in (TEST, JOB, CHECK):
            old, new = "works" if one.kind == JOB else PASSED, None if GONE in one.values else NOT_JUDGED
            loss = Difference(SUITES, f"{one.kind}s", one.subject, old, new, is_loss=True, detail=one.cause)
            losses.append({**loss.describe(), "id": one.id})
    return losses


def _described_acceptances(verdict: Verdict) -> list[dict[str, Any]]:
    """Return each acceptance with its state, in JSON types."""
    used = dict.fromkeys(
        one for _, acceptances in verdict.accepted for one in acceptances if one.id and not one.is_inherited
    )
    return [
        {"id": one.id, "subject": one.subject, "reason": one.reason, "state": state}
        for state, some in (("used", list(used)), ("spent", verdict.spent), ("expired", verdict.expired))
        for one in some
    ]


def _of_review(night: Night) -> dict[str, Any] | None:
    if (review := night.review) is None:
        return None
    left, inherited = [], []
    for example in night.examples:
        name = example.name
        left += [of_example(name, one) for one in (["everything"] if example.is_untouched else left_to_night(example))]
        left += [of_example(name, f"job {job}") for job in (left_jobs(example.report) if example.verdict else ())]
        inherited += [{**one.describe(), "example": name} for one in inherited_failures(example)]
    return {
        "base": review.base.ref,
        "commit": review.base.commit,
        "changed": sorted(review.change.parts),
        "also_edited": list(review.also_edited),
        "called_for_build": list(review.change.build_reasons),
        "revert": review.is_revert,
        "left_to_night": left,
        "reused": [of_example(one.name, suite) for one in night.examples for suite in reused_suites(one)],
        "judged_again": review.is_judged_again,
        "inherited": inherited,
        "added_acceptances": [
            {"id": one.id, "subject": one.subject, "values": one.values, "reason": one.reason, "example": one.example}
            for one in review.change.added_acceptances
        ],
        "added_waivers": review.change.added_waivers,
    }
