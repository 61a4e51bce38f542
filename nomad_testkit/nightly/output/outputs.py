"""Write a night's verdict for every reader: the report, JUnit XML, JSON, the release's files and GitHub Actions."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

from nomad_testkit.errors import PackerError, TestkitError, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output import all_examples, junit, release, summary
from nomad_testkit.nightly.output.closing import closing_of
from nomad_testkit.nightly.output.remarks import audit_warnings
from nomad_testkit.nightly.request import LOG, Places
from nomad_testkit.redaction import redact
from nomad_testkit.report import github, page
from nomad_testkit.report.closing import Objection
from nomad_testkit.report.model import RunReport, TestRecord
from nomad_testkit.report.screen import screen_lines
from nomad_testkit.runs.substituted import forget_substitutions


def clear_verdict(places: Places) -> None:
    """Delete an earlier night's verdict, which a killed night would leave in place. Raise TestkitError."""
    files = (places.report, places.junit, places.facts, places.var_file, places.dotenv, places.packer_log)
    inputs = [file for file in files if file.resolve() in places.inputs]
    _delete(file for file in files if file not in inputs)
    _delete(file for name in ("report.html", "junit.xml") for file in places.of_rows.glob(f"*/{name}"))
    _delete(places.of_base / name for name in ("report.html", "junit.xml", "night.json", LOG))
    forget_substitutions(places.artifacts)
    if inputs:
        raise UsageError(f"{inputs[0]} is an input of the night, and also one of its outputs; use a copy of it")


def clear_records(places: Places) -> None:
    """Delete an earlier night's records, once the settings have shown that they are no inputs. Raise TestkitError."""
    _delete([places.baseline, places.old_baseline])


def _delete(files: Iterable[Path]) -> None:
    for file in files:
        try:
            file.unlink(missing_ok=True)
        except OSError as error:
            raise TestkitError(f"{file} of an earlier night cannot be deleted: {error.strerror}") from error


def write_files(night: Night) -> None:
    """Write the report and the JSON as they are so far; `write_outputs` reports what cannot be written."""
    with suppress(OSError, TestkitError):
        _write_report(night)
        _write_facts(night)


def write_outputs(night: Night, progress: Progress) -> None:
    """Write all outputs. One that cannot be written is a warning in those that follow it."""
    writers: list[Callable[[Night], None]] = [
        _write_packer_log,
        _write_release,
        _write_report,
        _write_junit,
        partial(_tell_github, progress=progress),
        _write_job_outputs,
        _write_facts,
    ]
    for write in writers:
        with night.only_warning("a part of the verdict cannot be written"):
            write(night)


def _write(file: Path, text: str) -> None:
    private_folder(file.parent)
    replace_private(file, text, errors="replace")


def _write_packer_log(night: Night) -> None:
    for step in night.failed_steps:
        if isinstance(step.error, PackerError) and step.error.log:
            _write(night.places.packer_log, redact(step.error.log) + "\n")


def _write_release(night: Night) -> None:
    if night.is_releasable and summary.named_amis(night):
        _write(night.places.var_file, json.dumps(release.terraform_variables(night), indent=2) + "\n")
        _write(night.places.dotenv, release.dotenv(night))


def _write_report(night: Night) -> None:
    page.write(all_examples.report_of(night), page.prepare(night.places.report), closing_of(night))
    for row in night.rows.values():
        if row.verdict or row.failed_steps:
            _write_report(row)


def _write_junit(night: Night) -> None:
    if failed := _failed_steps(summary.report_of(night)):
        junit.add_failures(night.places.junit, failed)
    elif night.verdict and night.verdict.passed and night.tested and night.tested.status:
        junit.mark_accepted(night.places.junit)
    elif night.is_untouched:  # CI expects the file
        junit.add_failures(night.places.junit, [])
    for name, row in night.rows.items():
        if row.verdict:
            _write_junit(row)
            junit.add_example(night.places.junit, row.places.junit, name)


def _write_facts(night: Night) -> None:
    _write(night.places.facts, json.dumps(all_examples.facts(night), indent=2) + "\n")


def _failed_steps(report: RunReport) -> list[TestRecord]:
    return [test for test in report.tests if test.nodeid.startswith(summary.OF_A_STEP)]


def _tell_github(night: Night, progress: Progress) -> None:
    """Annotate each failure and each new warning of the audit, and write the job's summary."""
    if os.environ.get("GITHUB_ACTIONS") != "true":
        return
    closing = closing_of(night)
    for failure in closing.failures:
        progress(_annotation(failure))
    new = [entry for one in night.examples for entry in audit_warnings(one) if not entry.get("known")]
    for line in dict.fromkeys(map(github.warning, new)):
        progress(line)
    if night.is_history_lost:
        progress(github.warning({"rule": "no rollout", "hosts": [], "found": night.no_rollout}))
    verdict, *lines = screen_lines(closing)
    _append("GITHUB_STEP_SUMMARY", github.heading(verdict) + github.verbatim(lines))


def _annotation(failure: Objection) -> str:
    file, line = next(((one.file, one.line) for one in failure.culprits if one.file), ("", 0))
    lines = [failure.cause.sentence, *(f"culprit: {one.title}" for one in failure.culprits)]
    advice = {"remedy": failure.remedy, f"to accept {failure.what_is_accepted}": failure.accept}
    lines += [f"{name}: {text}" for name, text in advice.items() if text]
    text = "\n".join(lines)
    return github.annotation(github.Failure(f"{failure.label}: {failure.topic}", file, line, text))


def _write_job_outputs(night: Night) -> None:
    if os.environ.get("GITHUB_ACTIONS") == "true":
        _append("GITHUB_OUTPUT", "".join(f"{name}={value}\n" for name, value in release.job_outputs(night).items()))


def _append(variable: str, text: str) -> None:
    if place := os.environ.get(variable):
        with Path(place).open("a", encoding="utf-8", errors="replace") as file:
            file.write(text)
