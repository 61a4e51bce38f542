"""The entries of a cloud's log about its API: server errors, dropped connections and requests that clients retried.

SDKs retry silently, so these entries are often the only trace of why a later call failed. They have no parameters of
requests, which may be secret. Unexpected exceptions in any of the cloud's processes are entries too.
"""

import logging
import re
import sys
import threading
import traceback

from nomad_testkit.errors import TestkitError
from nomad_testkit.redaction import redact

log = logging.getLogger(__name__)

LOG_FORMAT = "%(asctime)s %(name)s: %(message)s"
"""Of a cloud's log."""
_CRASH = "internal error in "
_ENTRY = re.compile(rf"^(\S+ \S+) {re.escape(__name__)}:( .*(?:\n  .*)*)", re.MULTILINE)


def log_failure(what: str, error: BaseException | None = None) -> None:
    """Write an entry, with the stack of `error`; a message of other code is left out, as it may quote the request."""
    lines = [what]
    if error is not None:
        lines = [f"{what}: {type(error).__name__}"]
        lines += redact(str(error)).splitlines() if isinstance(error, TestkitError) else []
        lines += _stack(error)
    log.warning("%s", "\n  ".join(lines))


def log_crash(part: str, error: BaseException) -> str:
    """Write an entry for an unexpected exception in a part of the cloud, and return it without the stack."""
    summary = redact(f"{_CRASH}{part}: {type(error).__name__}: {error}")
    log.error("%s", "\n  ".join([*summary.splitlines(), *_stack(error)]))
    return summary


def log_uncaught(process: str) -> None:
    """From now on, write an entry for each exception that ends this process or one of its threads."""

    def in_thread(uncaught: threading.ExceptHookArgs) -> None:
        if uncaught.exc_value is not None:
            log_crash(f"a thread of {process}", uncaught.exc_value)

    threading.excepthook = in_thread
    sys.excepthook = lambda _kind, error, _traceback: log_crash(process, error)


def _stack(error: BaseException) -> list[str]:
    return [f"{at.filename}:{at.lineno} in {at.name}" for at in traceback.extract_tb(error.__traceback__)]


def crashes_in(cloud_log: str) -> list[str]:
    """List the distinct entries that `log_crash` wrote to a cloud's log."""
    entries = dict.fromkeys(text.strip() for _, text in _ENTRY.findall(cloud_log))
    return [f"the embedded EC2 had an {entry}" for entry in entries if entry.startswith(_CRASH)]


def failures_in(cloud_log: str) -> list[str]:
    """List the entries that `log_failure` wrote to a cloud's log, each with its time."""
    return [at + text for at, text in _ENTRY.findall(cloud_log)]
