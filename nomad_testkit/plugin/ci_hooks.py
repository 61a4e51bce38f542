"""Annotate failures and write a job summary in GitHub Actions."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from nomad_testkit.plugin.failures import NOTES, refers_to_another
from nomad_testkit.plugin.session import redacted
from nomad_testkit.substitutions import HEADING

_ATTRIBUTE = "nomad_testkit"
"""The attribute that marks the test reports of a session with clusters."""


class Failure(NamedTuple):
    """One failed test and its line, counted from 1."""

    nodeid: str
    file: str
    line: int
    cause: str


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Annotate the failures and write the summary, if the session used clusters in GitHub Actions."""
    if os.environ.get("GITHUB_ACTIONS") != "true" or hasattr(terminalreporter.config, "workerinput"):
        return  # the controller of pytest-xdist reports for its workers
    stats: Mapping[str, list[Any]] = terminalreporter.stats
    reports = [report for kind in ("failed", "error") for report in stats.get(kind, ()) if hasattr(report, _ATTRIBUTE)]
    used = any(hasattr(report, _ATTRIBUTE) for kind in stats.values() for report in kind)
    if not used:
        return
    failures = list(_failures(reports, Path(terminalreporter.config.rootpath)))
    for failure in failures:
        terminalreporter.write_line(annotation(failure))
    audited = {report.nodeid: report for kind in stats.values() for report in kind if _findings(report)}
    for report in audited.values():
        for entry in _findings(report):
            if not report.failed and entry["status"] not in ("waived", "not checked"):
                terminalreporter.write_line(warning(entry))
    if place := os.environ.get("GITHUB_STEP_SUMMARY"):
        from nomad_testkit.plugin.substitution_hooks import substitutions_of  # after pytest has loaded it as a plugin

        counts = {kind: len(stats.get(kind, ())) for kind in ("passed", "failed", "error", "skipped")}
        try:
            with Path(place).open("a") as file:
                file.write(summary(counts, [failure for failure in failures if failure.nodeid not in audited]))
                file.write(audit_summary([entry for report in audited.values() for entry in _findings(report)]))
                file.write(substitution_summary(substitutions_of(terminalreporter.config)))
        except OSError as error:
            terminalreporter.write_line(f"nomad_testkit: cannot write the summary: {error}")


def _findings(report: Any) -> Sequence[Mapping[str, Any]]:
    """Return the entries of an audit that a test has recorded."""
    return list(getattr(report, _ATTRIBUTE, {}).get("findings", ()))


def _failures(reports: Iterable[Any], root: Path) -> Iterable[Failure]:
    """Yield the failures, except those that only refer to another test."""
    for report in reports:
        crash = getattr(report.longrepr, "reprcrash", None)
        cause = redacted(str(crash.message if crash is not None else report.longrepr))
        if refers_to_another(cause):
            continue
        cause = " ".join([cause, *(note for note in getattr(report, NOTES, ()) if note not in cause)])
        file, line, _ = report.location
        line = (line or 0) + 1
        if crash is not None and Path(crash.path) == root / file:
            line = crash.lineno  # the line that failed says more than that of the test
        path = os.path.relpath(root / file, os.environ.get("GITHUB_WORKSPACE", root))
        yield Failure(report.nodeid, path, line, " ".join(cause.split()))


def annotation(failure: Failure) -> str:
    """Return the workflow command that annotates a failure.

    >>> annotation(Failure("test_a.py::test_it", "test_a.py", 3, "NodesReady(2): 50% are ready"))
    '::error file=test_a.py,line=3,title=test_a.py%3A%3Atest_it::NodesReady(2): 50%25 are ready'
    """
    return (
        f"::error file={_property(failure.file)},line={failure.line},title={_property(failure.nodeid)}"
        f"::{_data(failure.cause)}"
    )


def summary(counts: Mapping[str, int], failures: Sequence[Failure]) -> str:
    """Return the summary in Markdown."""
    counted = ", ".join(f"{count} {kind}" for kind, count in counts.items() if count) or "no test ran"
    lines = [f"### nomad_testkit: {counted}", ""]
    if failures:
        lines += ["| test | cause |", "|---|---|"]
        lines += [f"| <code>{_cell(failure.nodeid)}</code> | {_cell(failure.cause)} |" for failure in failures]
    return "\n".join([*lines, ""])


def warning(entry: Mapping[str, Any]) -> str:
    """Return the workflow command that annotates an entry of an audit.

    >>> warning({"rule": "swap-on", "hosts": ["db-0", "db-1"], "found": "50% in use"})
    '::warning title=swap-on::db-0, db-1: 50%25 in use'
    """
    text = ": ".join(filter(None, [", ".join(entry["hosts"]), entry["found"]]))
    return f"::warning title={_property(entry['rule'])}::{_data(text)}"


def audit_summary(entries: Sequence[Mapping[str, Any]]) -> str:
    """Return the entries of an audit in Markdown, the most urgent first."""
    if not entries:
        return ""
    from nomad_testkit.audit.result import urgency

    lines = ["", "#### Audit", "", "| status | rule | hosts | found | remedy |", "|---|---|---|---|---|"]
    for entry in sorted(entries, key=urgency):
        cells = (entry["status"], entry["rule"], ", ".join(entry["hosts"]), entry["found"], entry["remedy"])
        lines.append(f"| {' | '.join(map(_cell, cells))} |")
    return "\n".join([*lines, ""])


def substitution_summary(lines: Sequence[str]) -> str:
    """Return what was not tested in Markdown."""
    items = [f"- {_cell(line)}" for line in lines]
    return "\n".join(["", f"#### {HEADING.capitalize()}", "", *items, ""]) if lines else ""


def _data(text: str) -> str:
    return text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def _property(text: str) -> str:
    return _data(text).replace(":", "%3A").replace(",", "%2C")


def _cell(text: str) -> str:
    """Return text as Markdown that shows it as it is.

    >>> print(_cell("2*3 in __init__"))
    2\\*3 in \\_\\_init\\_\\_
    """
    return re.sub(r"([\\`*_\[\]<>|~$&])", r"\\\1", " ".join(text.split()))
