"""The result of the search for a culprit, as text and as JSON."""

from dataclasses import dataclass
from typing import Any, Literal

from nomad_testkit.nightly.culprit.trials import Tried
from nomad_testkit.report.closing import Culprit
from nomad_testkit.report.words import format_duration, short
from nomad_testkit.words import counted

Result = Literal["culprit", "suspects", "outside", "not-reproducible", "reproducible", "inconclusive"]
"""``outside``: the old version fails too. ``reproducible``: only the new one fails, and no mix can be made."""


@dataclass(frozen=True)
class Investigation:
    """What trials have shown about a failure. It contains no secret."""

    result: Result
    sentence: str
    details: tuple[str, ...] = ()
    """The changed lines of the culprits, the suspects, or what has changed in the repository."""
    culprits: tuple[str, ...] = ()
    """Paths, package names and ``PATH:LINE`` of hunks that are proven in both directions."""
    suspects: tuple[str, ...] = ()
    test: str = ""
    """The node id of the test that the trials ran."""
    changes: int | None = None
    """How many there are between the AMIs or configurations; None if they were not compared."""
    trials: tuple[Tried, ...] = ()
    seconds: float = 0.0
    proven: tuple[Culprit, ...] = ()
    """The culprits, each with its lines, its failures and its place."""

    def lines(self) -> list[str]:
        """Return the result in one sentence, the details, and the effort."""
        if not self.trials:
            return [self.sentence, *self.details]
        among = "" if self.changes is None else f" among {self.changes} changes"
        test = f"; the test is {short(self.test)}" if self.test else ""
        effort = f"{counted(len(self.trials), 'trial')}{among} took {format_duration(self.seconds)}{test}."
        return [self.sentence, *self.details, effort]

    def describe(self) -> dict[str, Any]:
        """Return all of it for JSON."""
        return {
            "result": self.result,
            "culprits": list(self.culprits),
            "locations": [
                {"culprit": one.name, "file": one.file, "line": one.line, "failures": list(one.failures)}
                for one in self.proven
                if one.file
            ],
            "suspects": list(self.suspects),
            "test": self.test,
            "changes": self.changes,
            "seconds": round(self.seconds, 1),
            "trials": [
                {"what": one.what, "result": one.result, "why": one.why, "seconds": round(one.seconds, 1)}
                for one in self.trials
            ],
            "lines": self.lines(),
        }
