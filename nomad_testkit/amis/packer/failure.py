"""Find a failed provisioner's own error in Packer's output."""

import re
from collections.abc import Sequence

_FAILED = "Provisioning step had errors"
_BEGINS = re.compile(r": (Provisioning with|Uploading|Running local shell script)[ :]")
_PREFIX = re.compile(r"^\s*(==> )?\S+:( |$)")
_COLOUR = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_TRACE = re.compile(r"\++ ")
_ERROR = re.compile(
    r"^(E:|curl: \(\d+\)|No package )|\w(Error|Exception):"
    r"|(?i:(?<![\w./-])(error|fatal|failed|cannot|can't|could not|unable to|not found|no such|denied|unbound variable"
    r"|invalid|unrecognized|does not exist)(?![\w=/-]))"
)
_HARMLESS = re.compile(r"(?i)(debconf|dpkg-preconfigure|w|warning):|sudo: unable to resolve host")
_AFTERWORD = re.compile(r"(?i)(try|see|run) .*(help|details)|\++ exit\b")
_NEAR_THE_END = 10
"""The script has probably survived an error that is further from its end."""


def provisioner_error(texts: Sequence[str]) -> str:
    """Return the line that explains why a provisioner failed; empty if none has failed, or it printed nothing.

    That need not be its last line: programs add advice to an error, and the two streams arrive in any order.
    """
    lines: list[str] = []
    for text in texts:
        if _FAILED in text:
            break
        if _BEGINS.search(text):
            lines.clear()
        else:
            lines += filter(None, (_PREFIX.sub("", one).strip() for one in _COLOUR.sub("", text).splitlines()))
    else:
        return ""
    lines = [line for line in lines if not _AFTERWORD.match(line)] or lines
    own = [line for line in lines[-_NEAR_THE_END:] if not (_TRACE.match(line) or _HARMLESS.match(line))]
    errors = list(filter(_ERROR.search, own))
    return (errors or lines or [""])[-1]
