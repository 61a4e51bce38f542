"""The checker of histories: a small Go program that uses porcupine, built once and cached like the agents.

Porcupine (https://github.com/anishathalye/porcupine) searches for an order of all operations that explains every
answer and respects their times. Its model is a register with compare-and-set for each key.
"""

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from nomad_testkit.downloads.agents import golang
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import PreflightError, Requirement
from nomad_testkit.events import Progress
from nomad_testkit.programs import run

Verdict = Literal["ok", "illegal", "unknown"]

LIMIT = 60.0
"""Seconds for checking a history; most take less than one."""
_KIND = "checkers"
_NAME = "linearizability-checker"
_MODULE = Path(__file__).parent / "gomod"


@dataclass(frozen=True, slots=True)
class Judgement:
    """The checker's judgement of a history."""

    verdict: Verdict
    """``unknown`` if the time was too short for some keys, and no other key is illegal."""
    keys: int
    operations: int
    """The number of operations that count: failed ones, and gets without an answer, prove nothing."""
    violations: Mapping[str, tuple[int, ...]]
    """The keys whose operations no order explains, each with the ids of a few that show it."""
    undecided: tuple[str, ...]
    seconds: float


def preflight(cache: Cache) -> list[Requirement]:
    """List what this machine lacks for `get_checker`, without building anything."""
    return [] if cache.find(_KIND, _key()) is not None else golang.preflight(_program())


def get_checker(cache: Cache | None, progress: Progress) -> Path:
    """Return the checker's path, after building it if `cache`, by default the user's, lacks it.

    Raises PreflightError if something for the build is missing, AgentSourceError if it fails, and CacheError.
    """
    cache = cache or Cache()
    if missing := preflight(cache):
        raise PreflightError(missing)
    return cache.get(_KIND, _key(), lambda folder: golang.build(_program(), folder, progress), progress) / _NAME


def check_history(
    checker: Path, history: Path, *, picture: Path | None = None, faults: Path | None = None, limit: float = LIMIT
) -> Judgement:
    """Check a history that `OperationHistory.write` has written; `limit` is in seconds.

    If it is illegal, `picture` becomes an HTML page of it, with the faults of the file `faults`. Raises TestkitError if
    the checker cannot read a file.
    """
    options: list[str | Path] = ["-limit", f"{max(1, round(limit * 1000))}ms"]
    options += ["-html", picture] if picture else []
    options += ["-faults", faults] if faults else []
    result = json.loads(run(checker, *options, history))
    return Judgement(
        result["verdict"],
        result["keys"],
        result["operations"],
        {violation["key"]: tuple(violation["operations"]) for violation in result["illegal"]},
        tuple(result["undecided"]),
        result["seconds"],
    )


def _program() -> golang.GoProgram:
    go_mod = (_MODULE / "go.mod").read_text()
    match = re.search(r"^require github\.com/anishathalye/porcupine v(\S+)$", go_mod, re.MULTILINE)
    assert match is not None, "its go.mod requires porcupine"
    return golang.GoProgram(_NAME, match[1], _MODULE, ".")


def _key() -> dict[str, str]:
    digest = hashlib.sha256(repr(golang.GoProgram(_NAME, "", Path(), ".")).encode())
    for file in sorted(_MODULE.iterdir()):
        digest.update(file.name.encode() + b"\0" + file.read_bytes())
    return {"program": _NAME, "architecture": machine_architecture(), "recipe": digest.hexdigest()[:12]}
