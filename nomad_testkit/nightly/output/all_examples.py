"""One verdict for all examples of a night: what `summary` says of the first, with what the others add."""

from __future__ import annotations

import os
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output import summary
from nomad_testkit.nightly.output.closing import closing_of
from nomad_testkit.nightly.review.wording import review_facts
from nomad_testkit.report.causes import causes
from nomad_testkit.report.closing import of_example
from nomad_testkit.report.model import ExampleRow, RunReport, TestRecord
from nomad_testkit.report.screen import screen_lines
from nomad_testkit.results.result import FAILED, STEP, Result

_OF_EACH = ("steps", "failures", "losses", "changes", "acceptances", "results")
"""The facts that are lists of objects; those of a further example get its name."""
_LINES = ("not_compared", "missing", "notes")


def report_of(night: Night) -> RunReport:
    """Return the first example's report, with a row for each example and one more test for each further red one."""
    report = summary.report_of(night)
    for name, row in summary.judged_rows(night).items():
        own = summary.report_of(row)
        if found := causes(own):
            nodeid, cause = f"{summary.OF_A_STEP}example {name}", f"[{name}] {found[0].sentence}"
            message = "\n".join([*(one.sentence for one in found), f"report: {row.places.report}"])
            test = TestRecord(
                nodeid, "failed", own.began, headline=cause, message=message, command=night.request.command
            )
            failure = Result(STEP, f"the example {name}", FAILED, cause, tests=(nodeid,))
            report = replace(report, tests=(*report.tests, test), failures=(*(report.failures or ()), failure))
    return replace(report, examples=tuple(table(night)))


def facts(night: Night) -> dict[str, Any]:
    """Return the verdict in JSON types."""
    found = summary.facts(night)
    for name, row in summary.judged_rows(night).items():
        own = summary.facts(row)
        for key in _OF_EACH:
            found[key] += [{**entry, "example": name} for entry in own[key]]
        for key in _LINES:
            found[key] += [of_example(name, line) for line in own[key]]
        for key in ("culprits", "substitutions"):
            found[key] = list(dict.fromkeys([*found[key], *own[key]]))
        found["search"] = found["search"] or own["search"]
    return {**found, "examples": list(map(asdict, table(night))), "review": review_facts(night)}


def last_lines(night: Night) -> list[str]:
    """Return the end of the terminal's output."""
    return screen_lines(closing_of(night))


def table(night: Night) -> list[ExampleRow]:
    """Return a row for each example; none if there is only one."""
    if not (night.rows and night.project):
        return []
    settings = night.project.settings
    first = Path(str(settings.example))
    rows = [_row(first.resolve().name, first, replace(night, rows={}))]
    return rows + [_row(line.name, line.directory, night.rows[line.name]) for line in settings.more_examples]


def _row(name: str, folder: Path, example: Night) -> ExampleRow:
    steps = [step for step in example.steps if step.name not in ("build", "keep")]  # these are shared
    seconds = round(sum(step.seconds for step in steps), 1)
    row = ExampleRow(name, os.path.relpath(folder), "not judged", "", seconds, "")
    if not (example.verdict or any(step.error for step in steps)):
        return row
    found = causes(summary.report_of(replace(example, steps=steps)))
    row = replace(row, report=str(example.places.report))
    return replace(row, outcome="failed", cause=found[0].sentence) if found else replace(row, outcome="passed")
