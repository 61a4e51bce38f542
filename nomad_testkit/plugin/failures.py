"""Report the failure of a shared fixture once, and errors of this package without its own code.

pytest raises the error of a session fixture again in each test that uses it, and reruns and other workers of
pytest-xdist request the fixture again. The first test reports the failure, and the others refer to that test.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from types import TracebackType
from typing import Any

import _pytest
import pluggy
import pytest

import nomad_testkit
from nomad_testkit.errors import (
    Cause,
    NothingLookedAt,
    TestkitError,
    causes_of,
    evidence_of,
    full_message,
    headline,
    keep_evidence,
    notes_of,
    stable,
)
from nomad_testkit.plugin.session import FINDINGS, redacted

LACKING = {
    "nomad_settings": "no settings",
    "nomad_example": "no infrastructure",
    "nomad_target": "no cluster",
    "nomad_cluster": "no cluster",
    "nomad_ami": "no AMI",
    "nomad_ami_host": "no instance of the AMI",
    "nomad_audit": "no audit",
}
"""What a test lacks if a shared fixture failed."""
SECTION = "nomad_testkit"
"""The title of the section about a failed test's cluster."""
NOTES = "nomad_testkit_notes"
"""The attribute of a failed test's report with the notes of its error; pytest-xdist serializes it."""
CAUSES = "nomad_testkit_causes"
"""The attribute of a failed test's report with the fields `causes`, `reporter` and `repeated` of PhaseFacts."""
EVIDENCE = "nomad_testkit_evidence"
"""The attribute of a report with evidence that has the fields `artifacts` and `message_is_section` of PhaseFacts."""
_PACKAGE = Path(nomad_testkit.__file__).parent
_OF_USERS = _PACKAGE / "suite"
_MACHINERY = tuple(Path(str(module.__file__)).parent for module in (_pytest, pluggy))
"""The code that calls tests and fixtures."""
_MARK = "_nomad_testkit_shared"


class Explained(pytest.fail.Exception):  # type: ignore[misc,name-defined]
    """A failure whose message has the cause, so that no evidence is collected for it."""


def refusal(error: TestkitError) -> BaseException:
    """Return a failure that pytest shows without a traceback, with an error's message and notes."""
    failure = pytest.fail.Exception(str(error), pytrace=False)
    for note in notes_of(error):
        failure.add_note(note)
    keep_evidence(failure, evidence_of(error))
    return failure


def mark_shared(error: BaseException, fixture: str) -> None:
    """Mark an error as the failure of a shared fixture."""
    if fixture in LACKING and not hasattr(error, _MARK):
        setattr(error, _MARK, (LACKING[fixture], full_message(error)))


def shared_failure(error: BaseException) -> tuple[str, str] | None:
    """Return what a test lacks and why, or None unless a shared fixture failed with this error."""
    failure: tuple[str, str] | None = getattr(error, _MARK, None)
    return failure


def described_causes(item: pytest.Item, call: pytest.CallInfo[None]) -> list[dict[str, str]]:
    """Return the causes of a phase's error in JSON types, without secrets; an error without any gets one."""
    if call.excinfo is None:
        return []
    error = call.excinfo.value
    causes = list(causes_of(error))
    if not causes and call.when == "call" and isinstance(error, pytest.fail.Exception):
        causes = _findings(item)
    if not causes and shared_failure(error) is not None:  # any test may be the first to request the fixture
        causes = [Cause("fixture-failed", stable(redacted(headline(error))))]
    causes = causes or [Cause("test-failed", f"{item.path.name}::{item.name}: {type(error).__name__}")]
    return [{name: redacted(text) for name, text in asdict(cause).items()} for cause in causes]


def _findings(item: pytest.Item) -> list[Cause]:
    """Return the findings that fail a test of the audit or of an AMI: its errors, or else its warnings."""
    entries = item.stash.get(FINDINGS, [])
    errors = [entry for entry in entries if entry["status"] == "error"]
    return [
        Cause("finding", entry["rule"], next(iter(entry["hosts"]), ""), entry["remedy"])
        for entry in errors or [entry for entry in entries if entry["status"] == "warning"]
    ]


def refers_to_another(report: pytest.TestReport) -> bool:
    """Return whether another test reports the failure of a shared fixture for this one."""
    return getattr(report, CAUSES, {}).get("reporter", "") not in ("", report.nodeid)


def skip_if_unseen(call: pytest.CallInfo[None]) -> None:
    """Let pytest skip a test that required a check that cannot be made from here."""
    error = call.excinfo.value if call.excinfo is not None else None
    if isinstance(error, NothingLookedAt):
        try:
            raise pytest.skip.Exception(full_message(error), _use_item_location=True)
        except pytest.skip.Exception as skipped:
            call.excinfo = pytest.ExceptionInfo.from_exception(skipped)


def is_ours(error: BaseException) -> bool:
    """Return whether an error's message is complete without a traceback of the plugin's code."""
    return isinstance(error, TestkitError) or (isinstance(error, pytest.fail.Exception) and not error.pytrace)


def message(text: str, *, headline: str = "") -> Any:
    """Return a report's failure that shows a text without a traceback; `headline` is for pytest's summary."""
    try:
        raise pytest.fail.Exception(text, pytrace=False)
    except pytest.fail.Exception as error:
        shown = pytest.ExceptionInfo.from_exception(error).getrepr(style="value")
    with_headline(shown, headline or text)
    return shown


def with_headline(longrepr: Any, headline: str) -> None:
    """Set the line that pytest's summary and JUnit XML show first."""
    if (crash := getattr(longrepr, "reprcrash", None)) is not None:
        crash.message = headline  # in place, because pytest-xdist serializes another reference to it


def hide_internals(call: pytest.CallInfo[None], config: pytest.Config) -> bool:
    """Remove this package's code from the traceback of its own errors, unless pytest runs with --full-trace.

    Return whether the traceback has user code, and so is worth showing.
    """
    excinfo = call.excinfo
    if excinfo is None or config.getoption("fulltrace", False) or not isinstance(excinfo.value, TestkitError):
        return True
    error = excinfo.value
    entries = [entry for entry in _entries(error.__traceback__) if not _below(entry, _PACKAGE, contextlib.__file__)]
    if all(_below(entry, *_MACHINERY) for entry in entries):
        return False
    chain: TracebackType | None = None
    for entry in reversed(entries):
        chain = TracebackType(chain, entry.tb_frame, entry.tb_lasti, entry.tb_lineno)
    error.__cause__ = None  # also hides the context
    call.excinfo = pytest.ExceptionInfo.from_exception(error.with_traceback(chain))
    return True


def _entries(chain: TracebackType | None) -> Iterator[TracebackType]:
    while chain is not None:
        yield chain
        chain = chain.tb_next


def _below(entry: TracebackType, *folders: str | Path) -> bool:
    path = Path(entry.tb_frame.f_code.co_filename)
    return any(path.is_relative_to(folder) for folder in folders) and not path.is_relative_to(_OF_USERS)
