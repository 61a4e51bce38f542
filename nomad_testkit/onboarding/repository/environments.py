"""Tell a small environment from production by its name."""

import re
from collections.abc import Iterable
from enum import IntEnum


class Environment(IntEnum):
    """What a directory or a file of variables is for; a test prefers the first."""

    SMALL = 0
    UNKNOWN = 1
    PRODUCTION = 2


_SMALL = {"dev", "devel", "develop", "development", "test", "testing", "qa", "uat", "ci", "stage", "staging"}
_SMALL |= {"stg", "sandbox", "nonprod", "preprod", "nonproduction", "preproduction", "small", "minimal"}
_PRODUCTION = {"prod", "prd", "production", "live"}


def environment_of(names: Iterable[str]) -> Environment:
    """Judge the parts of a path; the last one that tells decides.

    >>> [environment_of(path.split("/")).name for path in ("live/staging", "eu-prod1", "non-prod", "products")]
    ['SMALL', 'PRODUCTION', 'SMALL', 'UNKNOWN']
    """
    name = environment_name(names)
    if not name:
        return Environment.UNKNOWN
    return Environment.PRODUCTION if name in _PRODUCTION else Environment.SMALL


def environment_name(names: Iterable[str]) -> str:
    """Return the word by which the parts of a path tell an environment; nothing if there is none."""
    for name in reversed(list(names)):
        words: set[str] = set(re.findall(r"[a-z]+", re.sub(r"(non|pre)[-_](?=prod)", r"\1", name.lower())))
        if telling := words & _PRODUCTION or words & _SMALL:
            return min(telling)
    return ""
