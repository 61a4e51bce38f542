"""Make an item of a message: mask what belongs to one deployment, and mark how bad the failure is.

Users' files hold items, so their form is a stored format. `coverage` reads it.
"""

import hashlib
import re
from collections import Counter

from nomad_testkit.redaction import redact
from nomad_testkit.results.values import UUID

_DYNAMIC_PORT = r"(:| port |', (port=)?)[2-6]\d{4}\b"
_ADDRESS = r"(?<![\w.])(?!0\.0\.0\.0|169\.254\.)\d{1,3}(\.\d{1,3}){3}(?!\w|\.\d|/\d\d?\b)"
_NAMED_HOST = re.compile(r"(?:<Host )?\b([\w-]{1,60}-\d+) \(i-[0-9a-f]{8,17}[^()]*\)(?: in [\w-]+>)?")
_OF_ONE_DEPLOYMENT = re.compile(
    rf"{UUID.pattern}|\bnt-\d{{8}}-\w+|\b0x[0-9a-f]+\b|\bi-[0-9a-f]{{8,17}}( \([\d.]+\))?"
    rf"|({_ADDRESS}|\bip(-\d+){{4}})({_DYNAMIC_PORT})?|localhost{_DYNAMIC_PORT}"
    r"|\b\d{4}-\d\d-\d\d[T ][\d:.]+(Z|[+-]\d\d:?\d\d)?|\b(\w{3} +\d\d? )?\d\d:\d\d:\d\d(\.\d+)?"
    r"|(?<=\w[_-])[0-9a-f]{6,}(-[0-9a-f]+)*\b|(?<=/tmp)\w{8}\b|(?<=/tmp\.)\w+"  # a generated name
    r"|\b(?=\d*[a-f])(?=[a-f]*\d)[0-9a-f]{6,}\b|(?<=lost )\d+ of \d+(?= requests)"
    r"|(?<!\.)(?<![=<>] )\b([0-9a-f]{8}|1[7-9]\d{8}(\.\d+|\d{3,9})?)\b(?! [=<>]| bytes)"  # a short id, or a Unix time
    r"|\b[a-z]{2}-[a-z]+-\d[a-f]\b|(?<=\w\[)\d+(?=\])"  # a zone, and the number of an allocation or process
    r"|\b(?i:pid|term|index|last contact)[ =:]+\d[\w.]*( instead of \d+)?|\b\d+ tr(y|ies)\b|(?<=after )\d\d? ms"
)
_HOST = re.compile(r"\b([a-z][\w-]{0,60}-)\d{1,3}\b(?![.-]\d)|#")
_HOSTS = re.compile(rf"(?:{_HOST.pattern})(?:['\"]?(?:, | and |,| )['\"]?(?:{_HOST.pattern}))*")
_NUMBER = re.compile(r"(?<![\w.'\"-])\d+(\.\d+)?(?!\.?\d)")
_TOLERANCES = (
    (r"(?<=longest outage of )", "+100%"),
    (r"\d+ more\b", "+0%"),
    (r"\d+\.\d+ (<=?|not less than) ", "+25%"),
    (r"\d+ <=? ", "+5%"),
    (r"[\d.]+ >=? ", "-5%"),
    (r"[\d.]+ ?([nµm]?s|sec|seconds|min|minutes)\b", "±25%"),
    (r"[\d.]+ ?(%|[kKMG]i?B|bytes)|\d+\.\d\d", "±5%"),
)
"""How a measurement begins, and how far it may vary. Any other number has to stay the same."""
_LONGEST, _MOST_READ = 1000, 100_000


def item_of(text: str) -> str:
    """Return a message without secrets, in a form that covers the same failure on another deployment.

    >>> item_of("port 22 of web-0 (i-0a1b2c3d4e, 10.0.3.7), web-1 and db-0 took 0.51 s from 10.0.3.9:41234")
    'port 22 of <db-#, 2 web-#> took <0.51 ±25%> s from <#>'
    """
    line = "".join(filter(str.isprintable, " ".join(redact(text[:_MOST_READ]).split())))
    line = _OF_ONE_DEPLOYMENT.sub("#", _NAMED_HOST.sub(r"\1", line))
    line = _HOSTS.sub(_counted, _NUMBER.sub(_with_tolerance, line))
    if len(line) <= _LONGEST:
        return line
    return f"{line[:_LONGEST]}... ({hashlib.sha256(line[_LONGEST:].encode()).hexdigest()[:8]})"


def items_of_clauses(clauses: list[str]) -> tuple[str, ...]:
    """Return an item for each clause. Equal ones are about different hosts or allocations, so their number counts."""
    counts = Counter(map(item_of, clauses))
    return (*counts, *(f"<{count} +0%> times: {item}" for item, count in counts.items() if count > 1))


def _with_tolerance(number: re.Match[str]) -> str:
    for start, tolerance in _TOLERANCES:
        if re.compile(start).match(number.string, number.start()):
            return f"<{number[0]} {tolerance}>"
    return number[0]


def _counted(hosts: re.Match[str]) -> str:
    counts = Counter(f"{group}#" for group in sorted(_HOST.findall(hosts[0])))
    return f"<{', '.join(name if count == 1 else f'{count} {name}' for name, count in counts.items())}>"
