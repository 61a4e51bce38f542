"""The one matcher for accepted failures, waivers and --accept-losses."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from pathlib import Path

from nomad_testkit.results.result import Result


@dataclass(frozen=True)
class Accepted:
    """Values of one subject that do not fail."""

    id: str | None
    """That of the subject; None for every loss."""
    values: tuple[str, ...] | None
    """None for every value."""
    reason: str
    until: date | None = None
    """The last day on which it applies."""
    subject: str = ""
    example: str = ""
    """The name of the further example that it is for; empty for the first."""
    is_inherited: bool = False
    """Whether it stands for a failure of a review's base, and is in no file."""
    file: Path | None = field(default=None, compare=False)
    """The file that it was read from."""

    def is_expired(self, today: date) -> bool:
        """Return whether its last day has passed."""
        return self.until is not None and self.until < today

    def covers(self, result: Result, value: str, today: date) -> bool:
        """Return whether it accepts one value of a result."""
        if result.is_fatal or self.is_expired(today):
            return False
        if self.id is None:
            return result.is_loss
        return self.id == result.id and (self.values is None or value in self.values)


EVERY_LOSS = Accepted(None, None, "--accept-losses")
EVERY_LOSS_WARNING = "--accept-losses also accepts unintended losses; `nomad-testkit accept` accepts one at a time"


def inherited(failures: Mapping[str, Sequence[str]]) -> list[Accepted]:
    """Return an acceptance for each failure of a review's base, given its values by its id."""
    return [Accepted(id, tuple(values), "the base has it too", is_inherited=True) for id, values in failures.items()]


def accepting(result: Result, acceptances: Sequence[Accepted], today: date) -> list[Accepted]:
    """Return the acceptances that together cover all values of a result; none if a value is left."""
    found = []
    for value in result.values:
        covering = [one for one in acceptances if one.covers(result, value, today)]
        if not covering:
            return []
        found += covering
    return list(dict.fromkeys(found))


def accept_command(results: Sequence[Result]) -> str:
    """Return the command that accepts some failures; empty if one of them cannot be accepted."""
    if not results or any(one.is_fatal or not one.values for one in results):
        return ""
    return f"nomad-testkit accept {' '.join(dict.fromkeys(one.id for one in results))} --reason TEXT"


def utc_today() -> date:
    """Return the day by which acceptances expire."""
    return datetime.now(UTC).date()
