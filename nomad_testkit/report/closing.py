"""What a night ends with. The terminal, the top of the report and GitHub's summary all show this one value."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.report.causes import Failure
from nomad_testkit.results.acceptances import accept_command
from nomad_testkit.results.coverage import Item

TO_CONFIRM = "to confirm"


@dataclass(frozen=True)
class Culprit:
    """A change that a search has proven in both directions."""

    name: str
    lines: tuple[str, ...]
    """A title, and then the changed lines."""
    failures: tuple[str, ...] = ()
    """The ids of the results that it makes fail."""
    file: str = ""
    """Relative to the repository's top; empty if it is not known to be there."""
    line: int = 0
    """In the new version, counted from 1."""

    @property
    def title(self) -> str:
        """What it is, and where the repository has it."""
        title, place = self.lines[0].removeprefix("~ "), f"{self.file}:{self.line}"
        return f"{title}, from {place}" if self.file and place != self.name else title


@dataclass(frozen=True)
class Objection:
    """One failure or loss, with what a reader can do about it."""

    cause: Failure
    topic: str
    """Its subject in a few words."""
    remedy: str = ""
    culprits: Sequence[Culprit] = ()
    symptoms: Sequence[Objection] = ()
    """The failures that it has caused."""
    example: str = ""
    """The name of a further example."""
    is_the_reason: bool = False
    """Whether it is the error that has ended the night, which the verdict states."""
    shares_an_id: bool = False
    """Whether the command that accepts it accepts another cause too."""
    is_to_confirm: bool = False
    """Whether it is a removal after which everything still works."""
    is_alongside: bool = False
    """For a symptom, whether it is rather a further edit with the same effect."""
    notes: Sequence[str] = ()
    """What its error has added, other than a remedy."""

    @property
    def link(self) -> str:
        """What its line begins with, below its cause."""
        return "also" if self.is_alongside else "so"

    @property
    def is_loss(self) -> bool:
        """Whether it fails only because the last good night was better."""
        return bool(self.cause.results) and all(one.is_loss for one in self.cause.results)

    @property
    def kind(self) -> str:
        """What it is called."""
        if self.is_to_confirm:
            return TO_CONFIRM
        return "regression" if self.is_loss else "failure"

    @property
    def label(self) -> str:
        """What its line begins with."""
        return of_example(self.example, self.kind)

    @property
    def items(self) -> int:
        """How many things its command accepts; one that several groups have counts once."""
        return len({(one.id, Item(value).text) for one in self.cause.results for value in one.values})

    @property
    def accept(self) -> str:
        """The command that accepts it; empty if none does."""
        return accept_command(self.cause.results)

    @property
    def what_is_accepted(self) -> str:
        """What that command accepts, in words."""
        own = f"its {self.items} items" if self.items > 1 else "it"
        return f"{own} and the other failures with its id" if self.shares_an_id else own


@dataclass(frozen=True)
class Remark:
    """One line about something that does not fail the night."""

    label: str
    text: str
    topic: str
    """A few words that stand for it where there is no room."""
    example: str = ""
    lines: tuple[str, ...] = ()
    """What is shown below it, such as the lines of a diff."""
    is_known: bool = False
    """Whether the version that the night starts from had it too."""
    is_edit: bool = False
    """Whether it is a change that the team has made itself, which is never left out."""
    is_last: bool = False
    """Whether it ends its list."""

    def __str__(self) -> str:
        return of_example(self.example, f"{self.label}: {self.text}")


@dataclass(frozen=True)
class Closing:
    """A night's verdict and all that belongs to it, in the order in which it is shown. Nothing is shortened."""

    outcome: str
    """``passed``, ``failed``, or how and in which step it has ended."""
    reason: str
    shipping: str
    """Whether it may ship; empty if nothing was judged."""
    versions: str
    """What was tested against what; empty if nothing was."""
    error: Sequence[str]
    """What the error of a failed step says besides the reason."""
    failures: Sequence[Objection]
    further: Sequence[str]
    """Lines that are shown however little room there is."""
    accepted: Sequence[Remark]
    changed: Sequence[Remark]
    warnings: Sequence[Remark]
    audit: str
    """Its new warnings by rule, and the number of known ones."""
    untested: Sequence[Remark]
    files: Mapping[str, Path]
    search: Sequence[str] = ()
    """All that the search for a culprit has shown, for the report."""
    differences: Sequence[str] = ()
    """Each changed fact by view and section, for the report."""

    @property
    def every_failure(self) -> list[Objection]:
        """Each failure, followed by its symptoms."""
        return [one for failure in self.failures for one in (failure, *failure.symptoms)]

    @property
    def verdict(self) -> str:
        """The first line."""
        return "; ".join(filter(None, [f"{self.outcome}: {self.reason}", self.shipping]))


def of_example(name: str, line: str) -> str:
    """Mark a line as that of a further example, if it has a name."""
    return f"[{name}] {line}" if name else line


def listed(topics: Iterable[str], width: int) -> str:
    """Join as many different topics as fit, and at least one.

    >>> listed(["units", "units", "ports", "metrics nomad"], 20)
    'units, ports, ...'
    """
    shown: list[str] = []
    for topic in dict.fromkeys(topics):
        if shown and len(", ".join([*shown, topic])) > width:
            return ", ".join([*shown, "..."])
        shown.append(topic)
    return ", ".join(shown)
