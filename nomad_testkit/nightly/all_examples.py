"""One verdict for all examples of a night: what `summary` says of the first, with what the others add."""

from __future__ import annotations

import os
import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from nomad_testkit.nightly import summary
from nomad_testkit.nightly.night import Night
from nomad_testkit.report.causes import causes
from nomad_testkit.report.model import ExampleRow, RunReport, TestRecord
from nomad_testkit.report.words import format_duration
from nomad_testkit.results.result import FAILED, STEP, Result

_OF_EACH = ("steps", "failures", "losses", "changes", "acceptances", "results")
"""The facts that are lists of objects; those of a further example get its name."""
_LINES = ("not_compared", "missing", "notes")
_WIDTH = 100


def report_of(night: Night) -> RunReport:
    """Return the first example's report, with a row for each example and one more test for each further red one."""
    report = summary.report_of(night)
    for name, row in _judged(night).items():
        own = summary.report_of(row)
        report = replace(
            report,
            culprit=(*report.culprit, *_named(name, own.culprit[:1]), *own.culprit[1:]),
            news=(*report.news, *_named(name, own.news)),
            notes=(*report.notes, *_named(name, summary.notes(row))),
            substitutions=tuple(dict.fromkeys([*report.substitutions, *own.substitutions])),
        )
        if found := causes(own):
            nodeid, cause = f"{summary.OF_A_STEP}example {name}", f"[{name}] {found[0].sentence}"
            message = "\n".join([*own.news, f"report: {row.places.report}"])
            test = TestRecord(nodeid, "failed", own.began, headline=cause, message=message, command=summary.COMMAND)
            failure = Result(STEP, f"the example {name}", FAILED, cause, tests=(nodeid,))
            report = replace(report, tests=(*report.tests, test), failures=(*(report.failures or ()), failure))
    return replace(report, examples=tuple(table(night)))


def facts(night: Night) -> dict[str, Any]:
    """Return the verdict in JSON types."""
    found = summary.facts(night)
    for name, row in _judged(night).items():
        own = summary.facts(row)
        for key in _OF_EACH:
            found[key] += [{**entry, "example": name} for entry in own[key]]
        for key in _LINES:
            found[key] += _named(name, own[key])
        for key in ("culprits", "substitutions"):
            found[key] = list(dict.fromkeys([*found[key], *own[key]]))
        found["search"] = found["search"] or own["search"]
    return {**found, "examples": list(map(asdict, table(night)))}


def last_lines(night: Night) -> list[str]:
    """Return the end of the terminal's output."""
    report = report_of(night)
    return summary.last_lines(night, replace(report, news=(*report.news, *table_lines(report.examples))))


def table(night: Night) -> list[ExampleRow]:
    """Return a row for each example; none if there is only one."""
    if not (night.rows and night.project):
        return []
    settings = night.project.settings
    first = Path(str(settings.example))
    rows = [_row(first.resolve().name, first, replace(night, rows={}))]
    return rows + [_row(line.name, line.directory, night.rows[line.name]) for line in settings.more_examples]


def table_lines(rows: Sequence[ExampleRow]) -> list[str]:
    """Return the rows as text."""
    width = max((len(row.name) for row in rows), default=0)
    lines = []
    for row in rows:
        cause = textwrap.shorten(row.cause, _WIDTH, placeholder=" ...")
        took = f" in {format_duration(row.seconds)}" if row.report else ""
        lines.append(f"example {row.name:{width}}  {row.outcome}{took}  {cause}".rstrip())
    return lines


def _row(name: str, folder: Path, example: Night) -> ExampleRow:
    steps = [step for step in example.steps if step.name not in ("build", "keep")]  # these are shared
    seconds = round(sum(step.seconds for step in steps), 1)
    row = ExampleRow(name, os.path.relpath(folder), "not judged", "", seconds, "")
    if not (example.verdict or any(step.error for step in steps)):
        return row
    found = causes(summary.report_of(replace(example, steps=steps)))
    row = replace(row, report=str(example.places.report))
    return replace(row, outcome="failed", cause=found[0].sentence) if found else replace(row, outcome="passed")


def _judged(night: Night) -> dict[str, Night]:
    """A failed step of a row is among the night's own."""
    return {name: row for name, row in night.rows.items() if row.verdict}


def _named(name: str, lines: Iterable[str]) -> list[str]:
    """An indented line belongs to the one above it."""
    return [line if line.startswith(" ") else f"[{name}] {line}" for line in lines]
