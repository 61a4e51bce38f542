"""What a review says beyond a night."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from nomad_testkit.baseline.host_news import LEFT
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.objections import grouped, topic_of
from nomad_testkit.nightly.review.change import Review
from nomad_testkit.nightly.verdict import left_suites
from nomad_testkit.redaction import redact
from nomad_testkit.report.closing import listed, of_example
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.result import Result

_WIDTH = 100


def closing_lines(example: Night, report: RunReport) -> Iterator[str]:
    """Yield the lines of one example that are never left out: the base's failures, and what is left to the night."""
    if example.review and example.review.is_base_broken and example.built:
        yield f"not compared: {example.built.no_baseline}"
    causes = list(grouped(replace(report, clusters=(), failures=tuple(inherited_failures(example)))))
    if len(causes) == 1:
        yield f"the base fails too: {causes[0].sentence}"
    elif causes:
        yield f"the base fails too, in {len(causes)} ways: {listed(map(topic_of, causes), _WIDTH)}"
    if left := _left(example):
        why = "the hosts get nothing new" if set(left) - {"build", "ami"} else "the template's inputs are the same"
        yield f"left to the night: {', '.join(left)}, since {why}"


def acceptance_lines(review: Review) -> list[str]:
    """List what the branch accepts, and its base does not."""
    by_reason: dict[str, list[str]] = {}
    for one in review.added_acceptances:
        by_reason.setdefault(one.reason, []).append(of_example(one.example, one.subject))
    lines = [f"the branch accepts: {'; '.join(subjects)} ({reason})" for reason, subjects in by_reason.items()]
    return [redact(line) for line in (*lines, *(f"the branch waives: {line}" for line in review.added_waivers))]


def inherited_failures(example: Night) -> list[Result]:
    """List the failures that only pass because the base has them too."""
    pairs = example.verdict.accepted if example.verdict else ()
    return [result for result, acceptances in pairs if all(one.is_inherited for one in acceptances)]


def review_facts(night: Night) -> dict[str, Any] | None:
    """Return the same in JSON types; None for a night."""
    if (review := night.review) is None:
        return None
    left, inherited = [], []
    for name, example in {"": night, **night.rows}.items():
        left += [of_example(name, one) for one in (["everything"] if example.is_untouched else _left(example))]
        inherited += [{**one.describe(), "example": name} for one in inherited_failures(example)]
    return {
        "base": review.base.ref,
        "commit": review.base.commit,
        "changed": sorted(review.changed),
        "left_to_night": left,
        "inherited": inherited,
        "added_acceptances": [
            {"id": one.id, "subject": one.subject, "values": one.values, "reason": one.reason, "example": one.example}
            for one in review.added_acceptances
        ],
        "added_waivers": review.added_waivers,
    }


def _left(example: Night) -> list[str]:
    if not (example.review and example.verdict):
        return []
    (project, plan, built), (report, _) = example.subject, example.judged
    suites = sorted(left_suites(report))
    suites += [part for test in report.tests for name, part in test.properties if name == LEFT]
    return ["build", *suites] if plan.recipes and not (built.new or project.row) else suites
