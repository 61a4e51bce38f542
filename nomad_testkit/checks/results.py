"""The results of a round of checks as JSON: `check --json` writes them, and `check --against` reads them later."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nomad_testkit.errors import UsageError
from nomad_testkit.files.formats import require_format
lazy from nomad_testkit.checks.diagnosis import Judged

NOT_LOOKED_AT = "not looked at"
VERDICTS = ("ok", "pending", "broken", NOT_LOOKED_AT)
_EXPECTED = "expected what `nomad-testkit check --json` prints"


def described(judged: Judged) -> dict[str, str]:
    """Return the result of one check in JSON's types."""
    return {"name": judged.name, "verdict": judged.word, "wanted": judged.check.wanted, "seen": judged.seen}


@dataclass(frozen=True)
class EarlierResults:
    """The verdicts of an earlier round of checks, by the checks' names."""

    path: Path
    verdicts: Mapping[str, str]

    @classmethod
    def read(cls, path: Path) -> EarlierResults:
        """Read a file that `check --json` wrote, in this release or an earlier one.

        Raises UsageError for any other file, and for one in which no check held: nothing could be worse now.
        """
        try:
            facts = json.loads(path.read_bytes())
        except OSError as error:
            raise UsageError(f"{path}: {_EXPECTED}; it cannot be read: {error.strerror}") from error
        except ValueError as error:
            found = "no JSON" if path.stat().st_size else "an empty file; did that command fail?"
            raise UsageError(f"{path}: {_EXPECTED}, found {found}") from error
        if isinstance(facts, Mapping):
            require_format(path, facts, error=UsageError)
        results = cls(path, _verdicts(path, facts))
        if not results.held:
            none = f"{path}: expected a check that held, found none, so there is nothing to compare with"
            raise UsageError("\n".join([none, *results.unknown_verdicts()]))
        return results

    @property
    def held(self) -> frozenset[str]:
        """The checks that held."""
        return frozenset(name for name, verdict in self.verdicts.items() if verdict == "ok")

    def unknown_verdicts(self) -> list[str]:
        """Report each verdict that this release does not know."""
        return [
            f"{self.path}: found the verdict {verdict!r} for {name}, expected one of {', '.join(VERDICTS)}"
            for name, verdict in self.verdicts.items()
            if verdict not in VERDICTS
        ]

    def remark(self, judged: Judged) -> str:
        """Say how a check has changed for the better, or that it is no worse; empty for one that held before."""
        before = self.verdicts[judged.name]
        if before == "ok":
            return ""
        was = "was not looked at" if before == NOT_LOOKED_AT else "did not hold"
        return f"; it {was} in {self.path.name}" + (" either" if before != NOT_LOOKED_AT and judged.failed else "")


def _verdicts(path: Path, facts: Any) -> dict[str, str]:
    rows = facts.get("checks") if isinstance(facts, Mapping) else None
    if not isinstance(rows, list):
        found = f"the keys {', '.join(map(str, facts)) or 'of none'}" if isinstance(facts, Mapping) else "other JSON"
        raise UsageError(f"{path}: {_EXPECTED}, found {found}")
    try:
        return {str(row["name"]): str(row["verdict"]) for row in rows}
    except (KeyError, TypeError) as error:
        raise UsageError(f"{path}: {_EXPECTED}, found checks without a name or a verdict") from error
