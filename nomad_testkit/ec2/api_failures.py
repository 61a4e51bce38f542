"""The entries of a cloud's log about its API: server errors, dropped connections and requests that clients retried.

SDKs retry silently, so these entries are often the only trace of why a later call failed. They have no parameters of
requests, which may be secret.
"""

from __future__ import annotations

import logging
import re
import traceback

from nomad_testkit.errors import TestkitError
from nomad_testkit.redaction import redact

log = logging.getLogger(__name__)

LOG_FORMAT = "%(asctime)s %(name)s: %(message)s"
"""Of a cloud's log."""
_ENTRY = re.compile(rf"^(\S+ \S+) {re.escape(__name__)}:( .*(?:\n  .*)*)", re.MULTILINE)


def log_failure(what: str, error: BaseException | None = None) -> None:
    """Write an entry, with the stack of `error`; a message of other code is left out, as it may quote the request."""
    lines = [what]
    if error is not None:
        lines = [f"{what}: {type(error).__name__}"]
        lines += redact(str(error)).splitlines() if isinstance(error, TestkitError) else []
        lines += [f"{at.filename}:{at.lineno} in {at.name}" for at in traceback.extract_tb(error.__traceback__)]
    log.warning("%s", "\n  ".join(lines))


def failures_in(cloud_log: str) -> list[str]:
    """List the entries that `log_failure` wrote to a cloud's log, each with its time."""
    return [at + text for at, text in _ENTRY.findall(cloud_log)]
