"""Say what a search has proven."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from itertools import zip_longest

from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.search import End, Found
from nomad_testkit.nightly.culprit.symptom import Key
from nomad_testkit.nightly.culprit.trials import Tried
from nomad_testkit.report.closing import Culprit
from nomad_testkit.words import counted

_MOST_SUSPECTS = 20


@dataclass(frozen=True)
class Wording[T: Hashable]:
    """How to speak of two versions, and of the changes between them."""

    old_name: str
    new_name: str
    name: Callable[[T], str]
    """For scripts."""
    shown: Callable[[T], str]
    """For a sentence."""
    lines: Callable[[T], list[str]]
    """A title, and then the changed lines."""
    elsewhere: str
    """What else a failure may depend on."""
    location: Callable[[T], tuple[str, int]] | None = None
    """The file and line in the repository."""


def conclusion[T: Hashable](
    found: Found[T],
    wording: Wording[T],
    last: Tried,
    known: frozenset[Key] | None,
    changes: int,
    caused: Sequence[frozenset[Key] | None] = (),
) -> Investigation:
    """Describe a search among so many changes; `known` are the old version's failures, if others are worth a word.

    `caused` has the failures that each proven set has shown in its trial.
    """
    proven, sufficient = _joined(found.proven), _joined(found.sufficient)
    details = [line for one in (*proven, *sufficient) for line in wording.lines(one)]
    sentences = [_proof(found.proven, wording)] if proven else []
    if sufficient:
        sentences.append(f"{_sets(found.sufficient, wording)} makes {wording.old_name} fail in the same way.")
    if found.end is not End.SOLVED:
        sentences.append(_why_open(found, wording, last.why))
    elif known is not None and (last.keys or frozenset()) - known:
        sentences.append(f"Without that, {wording.new_name} fails otherwise: {last.why}")
    if found.suspects:
        details.append("Suspects, the likely ones first:")
        details += [f"  {wording.lines(one)[0]}" for one in found.suspects[:_MOST_SUSPECTS]]
        if len(found.suspects) > _MOST_SUSPECTS:
            details.append(f"  and {len(found.suspects) - _MOST_SUSPECTS} more")

    suspects = _names(wording, [*sufficient, *found.suspects])
    if proven:
        sentence, details = sentences[0], [*details, *sentences[1:]]
    else:
        sentence = f"No culprit is proven: {' '.join(sentences)}"
    return Investigation(
        "culprit" if proven else "suspects" if suspects else "inconclusive",
        sentence,
        tuple(details),
        culprits=_names(wording, proven),
        suspects=suspects,
        changes=changes,
        proven=tuple(_culprit(one, keys, wording) for some, keys in zip_longest(found.proven, caused) for one in some),
    )


def _culprit[T: Hashable](change: T, keys: frozenset[Key] | None, wording: Wording[T]) -> Culprit:
    file, line = wording.location(change) if wording.location else ("", 0)
    failures = tuple(sorted({id for id, _ in keys or ()}))
    return Culprit(wording.name(change), tuple(wording.lines(change)), failures, file, line)


def _proof[T: Hashable](sets: Sequence[Sequence[T]], wording: Wording[T]) -> str:
    if len(sets) > 1:
        subject, each, every = f"The culprits are {_sets(sets, wording, 'and')}", "each", "them"
    elif len(sets[0]) > 1:
        subject, each, every = f"The culprits are {_sets(sets, wording)}", "them", "them"
    else:
        subject, each, every = f"The culprit is {_sets(sets, wording)}", "it", "it"
    return (
        f"{subject}: {wording.old_name} with {each} fails in the same way, "
        f"and {wording.new_name} without {every} does not."
    )


def _why_open[T: Hashable](found: Found[T], wording: Wording[T], last_why: str) -> str:
    subject = "Another failure of the test remains, and the" if found.proven else "The" if found.sufficient else "the"
    if found.end is End.UNRESOLVED:
        return f"{subject} trial of {wording.new_name} without that is unresolved: {last_why}"
    if found.end is End.UNEXPLAINED:
        return (
            f"{subject} other changed files together do not cause it; "
            f"it may come and go, or depend {wording.elsewhere}."
        )
    if not found.suspects:
        return f"{subject} time limit ended before the trial of {wording.new_name} without that."
    return f"{subject} time limit ended with {counted(len(found.suspects), 'suspect')}."


def _sets[T: Hashable](sets: Iterable[Sequence[T]], wording: Wording[T], conjunction: str = "or") -> str:
    return f" {conjunction} ".join(" together with ".join(map(wording.shown, changes)) for changes in sets)


def _joined[T: Hashable](sets: Iterable[Sequence[T]]) -> list[T]:
    return [change for changes in sets for change in changes]


def _names[T: Hashable](wording: Wording[T], changes: Iterable[T]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(wording.name(change) for change in changes))
