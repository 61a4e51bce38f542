"""Choose failures of a stored verdict, and make acceptances of them."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any

from nomad_testkit.errors import UsageError, near_miss
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.result import FAILED, Result, merged


def chosen_failures(verdict: Path, ids: Sequence[str], reason: str, until: date | None) -> list[Accepted]:
    """Return acceptances for some ids, or else for all failures in a night.json, in each example that has them.

    Raise UsageError.
    """
    failures, checksum = _read_failures(verdict)
    known = dict.fromkeys(one.id for _, one in failures)
    for id in ids:
        if id not in known:
            raise UsageError(f"{verdict} has no failure {id}; {near_miss(id, known)}")
    chosen = [(example, one) for example, one in dict.fromkeys(failures) if one.id in (ids or known)]
    for _, one in chosen:
        if one.is_fatal:
            raise UsageError(f"{one.id} cannot be accepted, since it keeps the night from judging: {one.cause}")
    # An id is in the file once for each of its causes.
    acceptances = [
        Accepted(one.id, one.values, reason, until, one.subject, example)
        for example in dict.fromkeys(example for example, _ in chosen)
        for one in merged(one for name, one in chosen if name == example)
    ]
    return [replace(one, once=checksum) if one.is_of_destruction else one for one in acceptances]


def _read_failures(file: Path) -> tuple[list[tuple[str, Result]], str]:
    """List each with the name of its example, and return the checksum of the file too."""
    try:
        content = file.read_bytes()
        facts = json.loads(content)
        failures = [
            (str(failure.get("example", "")), _result(one, failure))
            for failure in facts["failures"]
            for one in failure["results"]
        ]
    except OSError as error:
        remedy = "run a night, or download its night.json and pass it with --from"
        raise UsageError(f"{file} cannot be read: {error.strerror}; {remedy}") from error
    except (KeyError, TypeError, ValueError, RecursionError) as error:
        found = f"no {error}" if isinstance(error, KeyError) else error
        raise UsageError(f"{file}: expected the night.json of release 0.7 or later, found {found}") from error
    if "missing" in facts and "not_judged" not in facts:  # release 0.7 wrote it, and its entries have no checksum
        return failures, ""
    return failures, hashlib.sha256(content).hexdigest()[:8]


def _result(one: Mapping[str, Any], failure: Mapping[str, Any]) -> Result:
    if not str(one["kind"]).isalpha():  # it begins the name of a file
        raise ValueError(f"the kind {one['kind']!r}")
    return Result(
        str(one["kind"]),
        str(one["subject"]),
        FAILED,
        str(failure["cause"]),
        values=tuple(map(str, one["values"])),
        is_fatal=not failure["accept"],
    )
