"""Redact known secrets in pytest's own reports: the terminal, JUnit XML and logs."""

import logging
import os
import sys
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

import pytest

_REDACTION = "nomad_testkit.redaction"


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Redact a test's report. This hook is innermost: the others redact what they add."""
    report = yield
    hide_in_report(report)
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session: pytest.Session) -> None:
    """Redact pytest's live log and log file: at the level DEBUG, boto3 logs the headers of each call."""
    plugin = session.config.pluginmanager.get_plugin("logging-plugin")
    for name in ("log_file_handler", "log_cli_handler"):
        handler: logging.Handler | None = getattr(plugin, name, None)
        if handler is not None and handler.formatter is not None:
            handler.setFormatter(_Redacting(handler.formatter))


class _Redacting(logging.Formatter):
    """Redacts the output of another formatter."""

    def __init__(self, other: logging.Formatter) -> None:
        super().__init__()
        self._other = other

    def format(self, record: logging.LogRecord) -> str:
        text = self._other.format(record)
        redaction = sys.modules.get(_REDACTION)
        return text if redaction is None else str(redaction.redact(text))


def hide_in_report(report: pytest.TestReport) -> None:
    """Redact a test's failure, captured output and properties.

    Secrets are found by value and form, not by name: a traceback has to show source code as it is.
    """
    redaction = sys.modules.get(_REDACTION)
    if redaction is None:  # no secret is known
        return
    hide: Callable[[str], str] = redaction.hide_known
    report.sections = [(title, hide(text)) for title, text in report.sections]
    report.user_properties = [
        (name, hide(value) if isinstance(value, str) else value) for name, value in report.user_properties
    ]
    report.longrepr = hide_in(report.longrepr, hide)


def keep_private(path: str) -> None:
    """Create a file that pytest is about to write, or restrict an existing one, for its owner alone."""
    from nomad_testkit.files.private import owner_only, private_folder

    place = Path(os.path.expandvars(path)).expanduser().absolute()
    try:
        if place.exists() and not place.is_file():  # such as /dev/null, which root would close to all other users
            return
        private_folder(place.parent)
        os.close(owner_only(place, os.O_WRONLY | os.O_CREAT))
    except OSError:  # pytest reports it
        return


def hide_in(value: Any, hide: Callable[[str], str]) -> Any:
    """Return a value with `hide` applied to all of its texts; objects of pytest's classes are changed in place."""
    if isinstance(value, str):
        return hide(value)
    if isinstance(value, (list, tuple)):
        return type(value)(hide_in(item, hide) for item in value)
    if isinstance(value, dict):
        return {key: hide_in(item, hide) for key, item in value.items()}
    if type(value).__module__.startswith("_pytest."):
        for name, attribute in list(vars(value).items()):
            setattr(value, name, hide_in(attribute, hide))
    return value
