"""Expected verdicts of checks, and changes to the answers of hosts."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.checks import Check, ClusterView, Verdict
from nomad_testkit.cluster.check import Answer
from nomad_testkit.wait import Broken, Pending


@dataclass(frozen=True, eq=False)
class Saying:
    """Equals a verdict of the kind that begins with `start`, ends with `end` and has all the words in it."""

    kind: type
    words: tuple[str, ...]
    start: str
    end: str

    def __eq__(self, other: object) -> bool:
        text = str(getattr(other, "seen", getattr(other, "reason", getattr(other, "value", ""))))
        matches = text.startswith(self.start) and text.endswith(self.end) and all(one in text for one in self.words)
        return isinstance(other, self.kind) and matches

    def __hash__(self) -> int:
        return hash((self.kind, self.words, self.start, self.end))


@dataclass(frozen=True)
class Scripted(Check[Verdict]):
    """Returns one verdict after the other, and then the last one again."""

    name: str
    verdicts: list[Verdict] = field(repr=False, hash=False)
    asked: list[str] = field(default_factory=list, repr=False, hash=False)

    @property
    def wanted(self) -> str:
        return f"{self.name} as it should be"

    def observe(self, cluster: ClusterView) -> Verdict:
        self.asked.append(self.name)
        return self.verdicts.pop(0) if len(self.verdicts) > 1 else self.verdicts[0]

    def judge(self, observed: Verdict) -> Verdict:
        return observed


def pending(*words: str, start: str = "", end: str = "") -> Saying:
    """Expect a check that does not hold yet, with these words in its verdict."""
    return Saying(Pending, words, start, end)


def broken(*words: str, start: str = "", end: str = "") -> Saying:
    """Expect a check that can no longer hold, with these words in its verdict."""
    return Saying(Broken, words, start, end)


def first(answers: Sequence[Answer[Any]], value: Any = None, **facts: Any) -> tuple[Answer[Any], ...]:
    """Change the first host's answer to another value, or change some of its facts."""
    head, *others = answers
    return replace(head, value=replace(head.value, **facts) if facts else value), *others


def everyone(answers: Sequence[Answer[Any]], value: Any = None, **facts: Any) -> tuple[Answer[Any], ...]:
    """Change every host's answer to another value, or change some of its facts."""
    return tuple(replace(one, value=replace(one.value, **facts) if facts else value) for one in answers)
