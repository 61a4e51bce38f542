"""Annotate failures and write a job summary in GitHub Actions."""

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.plugin.failures import NOTES, refers_to_another
from nomad_testkit.plugin.session import is_night, redacted

if TYPE_CHECKING:
    from nomad_testkit.report.github import Failure

_ATTRIBUTE = "nomad_testkit"
"""The attribute that marks the test reports of a session with clusters."""


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Annotate the failures and write the summary, if the session used clusters in GitHub Actions."""
    if os.environ.get("GITHUB_ACTIONS") != "true" or hasattr(terminalreporter.config, "workerinput"):
        return  # the controller of pytest-xdist reports for its workers
    if is_night(terminalreporter.config):
        return  # its verdict has the annotations and the summary
    stats: Mapping[str, list[Any]] = terminalreporter.stats
    reports = [report for kind in ("failed", "error") for report in stats.get(kind, ()) if hasattr(report, _ATTRIBUTE)]
    used = any(hasattr(report, _ATTRIBUTE) for kind in stats.values() for report in kind)
    if not used:
        return
    from nomad_testkit.report.github import annotation, audit_summary, substitution_summary, summary, warning

    failures = list(_failures(reports, Path(terminalreporter.config.rootpath)))
    first_of_cause = {failure.cause: failure for failure in reversed(failures)}
    for failure in reversed(first_of_cause.values()):
        terminalreporter.write_line(annotation(failure))
    audited = {report.nodeid: report for kind in stats.values() for report in kind if _findings(report)}
    for report in audited.values():
        for entry in _findings(report):
            if not (report.failed or entry.get("known")) and entry["status"] not in ("waived", "not checked"):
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
    from nomad_testkit.report.github import Failure

    for report in reports:
        if refers_to_another(report):
            continue
        crash = getattr(report.longrepr, "reprcrash", None)
        cause = redacted(str(crash.message if crash is not None else report.longrepr))
        cause = " ".join([cause, *(note for note in getattr(report, NOTES, ()) if note not in cause)])
        file, line, _ = report.location
        line = (line or 0) + 1
        if crash is not None and Path(crash.path) == root / file:
            line = crash.lineno  # the line that failed says more than that of the test
        yield Failure(report.nodeid, in_repository(root / file, root), line, " ".join(cause.split()))


def in_repository(file: Path, root: Path) -> str:
    """Return a file's path in the repository; empty for an installed package, even in a virtual environment there."""
    path = Path(os.path.relpath(file, os.environ.get("GITHUB_WORKSPACE", root)))
    return "" if {"..", "site-packages", "dist-packages"} & set(path.parts) else str(path)
