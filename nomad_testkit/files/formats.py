"""The format number of every stored file, so that later releases read it, and earlier ones know when they cannot.

A file without a number, as releases 0.1 and 0.2 wrote them, has format 1. New fields keep the number: readers ignore
fields that they do not know, and have a default for those that are missing. The number rises only if earlier releases
would misread the file.
"""

import functools
import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any
lazy from importlib import metadata

from nomad_testkit.errors import TestkitError

FORMAT, RELEASE = "format", "release"
UNREADABLE = (OSError, ValueError, KeyError, TypeError, AttributeError)
"""The errors from reading a damaged file, or from using its facts."""


@functools.cache
def this_release() -> str:
    """Return the version of the installed package."""
    try:
        return metadata.version("nomad-testkit")
    except metadata.PackageNotFoundError:  # a checkout on PYTHONPATH
        return "of a checkout"


def numbered(facts: Mapping[str, Any], number: int = 1) -> dict[str, Any]:
    """Return the facts of a file with its format number and this release, which reads it."""
    return {FORMAT: number, RELEASE: this_release(), **{k: v for k, v in facts.items() if k not in (FORMAT, RELEASE)}}


def read_facts(path: Path, error: type[TestkitError] = TestkitError) -> dict[str, Any]:
    """Return the facts of a stored JSON file. Raise `error` for a later format, and UNREADABLE."""
    facts: dict[str, Any] = json.loads(path.read_text())
    require_format(path, facts, error=error)
    return facts


def read_stored[T](
    path: Path, parse: Callable[[dict[str, Any]], T], *, error: type[TestkitError] = TestkitError, remedy: str = ""
) -> T | None:
    """Parse the facts of a stored JSON file; None if it is missing. Raise `error` if it is damaged or too new."""
    try:
        return parse(read_facts(path, error))
    except FileNotFoundError:
        return None
    except UNREADABLE as cause:
        problem = f"{path} cannot be read: {cause}"
        raise error(f"{problem}; {remedy}" if remedy else problem) from cause


def require_format(
    path: Path, facts: Mapping[str, Any], known: int = 1, error: type[TestkitError] = TestkitError
) -> None:
    """Raise `error` if a file's format is newer than `known`; the message names the release that reads it."""
    number = facts.get(FORMAT, 1)
    if not isinstance(number, int) or number > known:
        raise error(too_new(path, number, str(facts.get(RELEASE, "")), known))


def too_new(path: Path, number: object, release: str, known: int) -> str:
    """Say which release reads a file that is too new for this one.

    >>> print(too_new(Path("run.json"), 2, "0.5.0", 1).partition(";")[0])
    run.json has format 2, expected at most 1
    """
    reader = f"nomad_testkit {release} or later" if release else "a later nomad_testkit"
    return (
        f"{path} has format {number}, expected at most {known}; install {reader}, which reads it. This is release "
        f"{this_release()}, and it changes nothing there"
    )
