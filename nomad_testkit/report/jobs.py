"""The rows of a project's jobs, for the terminal and the page."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from nomad_testkit.events import JobEvent


def job_tables(events: Iterable[JobEvent]) -> list[tuple[str, list[JobEvent]]]:
    """Return a title and rows for each cluster and change; failed jobs come first, and working ones last."""
    tables: dict[tuple[str, str], list[JobEvent]] = {}
    for event in sorted(events, key=lambda event: (event.change, not event.failed, event.after == "works", event.job)):
        tables.setdefault((event.run_id, event.change), []).append(event)
    return [
        (f"jobs {f'before and after the {change} of' if change else 'on'} {run_id}", rows)
        for (run_id, change), rows in tables.items()
    ]


@dataclass(frozen=True)
class JobMatrix:
    """All jobs in one table, with a column for each cluster and change."""

    columns: Sequence[str]
    rows: Mapping[str, Sequence[JobEvent | None]]
    caption: str


def job_matrix(events: Sequence[JobEvent], clusters: Mapping[str, str]) -> JobMatrix | None:
    """Return a row for each job, the failed ones first; `clusters` has the title of each run."""
    tables = [rows for _, rows in job_tables(events)]
    if not tables:
        return None
    changes, columns = [rows[0].change for rows in tables], []
    for first, *_ in tables:
        column = f"After the {first.change}" if first.change else "Result"
        if changes.count(first.change) > 1:
            column += f" ({clusters.get(first.run_id, first.run_id)})"
        columns.append(column)
    ordered = sorted(events, key=lambda event: (not event.failed, event.after == "works", event.job))
    cells = [{row.job: row for row in reversed(rows)} for rows in tables]  # of a job that ran twice, the worse result
    by_job = {event.job: [column.get(event.job) for column in cells] for event in ordered}
    return JobMatrix(columns, by_job, judged_line(tables[0]))


def judged_line(rows: Sequence[JobEvent]) -> str:
    """Count the jobs of one table."""
    return f"{sum(row.is_judged for row in rows)} of {len(rows)} jobs judged"


def job_lines(events: Iterable[JobEvent]) -> list[str]:
    """Return the tables as lines of text.

    >>> print(*job_lines([JobEvent("nt-1", "api", "", "rollout", "works", "fails", "it exits")]), sep="\\n")
    jobs before and after the rollout of nt-1:
      JOB  BEFORE  AFTER  CAUSE
      api  works   fails  it exits
      1 of 1 jobs judged
    """
    lines = []
    for title, rows in job_tables(events):
        changed = bool(rows[0].change)
        cells = [["JOB", *(("BEFORE", "AFTER") if changed else ("RESULT",)), "CAUSE"]]
        for row in rows:
            if changed:
                cells.append([row.job, row.before, row.after, row.cause])
                cells += [["", "", "", f"new warning: {text}"] for text in row.warnings]
            else:
                cells.append([row.job, row.after, row.cause])
                cells += [["", "", f"warning: {text}"] for text in row.warnings]
        widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
        lines += [
            f"{title}:",
            *(f"  {'  '.join(map(str.ljust, line, widths, strict=False))}".rstrip() for line in cells),
        ]
        lines.append(f"  {judged_line(rows)}")
    return lines
