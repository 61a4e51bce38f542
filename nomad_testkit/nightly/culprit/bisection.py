"""Search the changes between the AMIs with trials, and say what has been proven."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from nomad_testkit.amis.mix.changes import Change
from nomad_testkit.amis.mix.likelihood import ranked
from nomad_testkit.amis.mix.shown import change_lines, safe_name, shown_name
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.search import End, Found, search
from nomad_testkit.nightly.culprit.symptom import Key
from nomad_testkit.nightly.culprit.trials import Bench, Versions

_MOST_SUSPECTS = 20


def bisect(bench: Bench, keys: frozenset[Key], known: frozenset[Key]) -> Investigation:
    """Find the changes that cause the failures of `keys`; the old AMIs have the `known` ones. Raise as a trial."""
    versions, log = bench.trials.versions, bench.trials.log
    weights = ranked(versions.differences.values(), bench.symptom.text, bench.symptom.evidence)
    bench.trials.workspace.progress(f"searching {len(weights)} changes")
    found = search(weights, keys, lambda some: bench.added(some).keys, lambda some: bench.removed(some).keys)

    proven, sufficient = _joined(found.proven), _joined(found.sufficient)
    details = [line for one in (*proven, *sufficient) for line in change_lines(one, versions.differences[one.role])]
    sentences = [_proof(found.proven, versions)] if proven else []
    if sufficient:
        sentences.append(f"{_sets(found.sufficient)} makes {versions.old_name} fail in the same way.")
    if found.end is not End.SOLVED:
        sentences.append(_why_open(found, versions, log[-1].why))
    elif (log[-1].keys or frozenset()) - known:
        sentences.append(f"Without that, {versions.new_name} fails otherwise: {log[-1].why}")
    if found.suspects:
        details.append("Suspects, the likely ones first:")
        details += [
            f"  {change_lines(one, versions.differences[one.role])[0]}" for one in found.suspects[:_MOST_SUSPECTS]
        ]
        if len(found.suspects) > _MOST_SUSPECTS:
            details.append(f"  and {len(found.suspects) - _MOST_SUSPECTS} more")

    suspects = _names([*sufficient, *found.suspects])
    if proven:
        sentence, details = sentences[0], [*details, *sentences[1:]]
    else:
        sentence = f"No culprit is proven: {' '.join(sentences)}"
    return Investigation(
        "culprit" if proven else "suspects" if suspects else "inconclusive",
        sentence,
        tuple(details),
        culprits=_names(proven),
        suspects=suspects,
        changes=len(weights),
    )


def _proof(sets: Sequence[Sequence[Change]], versions: Versions) -> str:
    if len(sets) > 1:
        subject, each, every = f"The culprits are {_sets(sets, 'and')}", "each", "them"
    elif len(sets[0]) > 1:
        subject, each, every = f"The culprits are {_sets(sets)}", "them", "them"
    else:
        subject, each, every = f"The culprit is {_sets(sets)}", "it", "it"
    return (
        f"{subject}: {versions.old_name} with {each} fails in the same way, "
        f"and {versions.new_name} without {every} does not."
    )


def _why_open(found: Found[Change], versions: Versions, last_why: str) -> str:
    subject = "Another failure of the test remains, and the" if found.proven else "The" if found.sufficient else "the"
    if found.end is End.UNRESOLVED:
        return f"{subject} trial of {versions.new_name} without that is unresolved: {last_why}"
    if found.end is End.UNEXPLAINED:
        return (
            f"{subject} other changed files together do not cause it; "
            "it may come and go, or depend on the AMI's volumes or attributes."
        )
    if not found.suspects:
        return f"{subject} time limit ended before the trial of {versions.new_name} without that."
    return f"{subject} time limit ended with {len(found.suspects)} suspect{'' if len(found.suspects) == 1 else 's'}."


def _sets(sets: Iterable[Sequence[Change]], conjunction: str = "or") -> str:
    return f" {conjunction} ".join(" together with ".join(map(shown_name, changes)) for changes in sets)


def _joined(sets: Iterable[Sequence[Change]]) -> list[Change]:
    return [change for changes in sets for change in changes]


def _names(changes: Iterable[Change]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(safe_name(change) for change in changes))
