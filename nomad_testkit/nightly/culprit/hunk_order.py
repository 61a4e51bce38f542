"""Guess which hunks need each other, and which have caused a failure.

A wrong guess costs trials: a mix that does not validate decides nothing.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import permutations
from pathlib import Path

from nomad_testkit.nightly.culprit.hunks import Edit, Hunk, Hunks, Side

_DECLARATION = re.compile(r'(?m)^(resource|data|module|variable|output) +"?([\w-]+)"?(?: +"?([\w-]+))?')
_REFERENCES = {
    "resource": r"\b{0}\.{1}\b",
    "data": r"\bdata\.{0}\.{1}\b",
    "module": r"\bmodule\.{0}\b",
    "variable": r"\bvar\.{0}\b|\bmodule\b.*\n\s*{0}\s*=",
    "output": r"\bmodule\.\S+\.{0}\b",
}
_DEPLOYED = (".tf", ".tofu", ".json", ".tfvars", ".hcl", ".nomad", "tpl", ".tmpl", ".sh", ".yaml", ".yml")


class Needs:
    """A hunk needs those that declare what it uses, and those that stop using what it removes."""

    def __init__(self, hunks: Hunks) -> None:
        removed = {hunk: _text(hunk, is_added=False) for hunk in hunks.every}
        added = {hunk: _text(hunk, is_added=True) for hunk in hunks.every}
        before = {hunk: _declared(hunk, removed[hunk], hunks.new) for hunk in hunks.every}
        now = {hunk: _declared(hunk, added[hunk], hunks.old) for hunk in hunks.every}
        self._direct: dict[Hunk, set[Hunk]] = {hunk: set() for hunk in hunks.every}
        for one, other in permutations(hunks.every, 2):
            gone, new = before[one] - now[one], now[other] - before[other]
            if gone & new:  # a block has moved
                self._direct[other].add(one)
            if gone & new or _uses(added[one], new) or _uses(removed[other], gone):
                self._direct[one].add(other)

    def with_needed(self, hunks: Iterable[Hunk]) -> set[Hunk]:
        """Return some hunks with all that they need."""
        found, pending = set[Hunk](), list(hunks)
        while pending:
            if (hunk := pending.pop()) not in found:
                found.add(hunk)
                pending += self._direct[hunk]
        return found

    def without(self, hunks: Collection[Hunk]) -> set[Hunk]:
        """Return all hunks but some, and those that need them."""
        return {one for one in self._direct if self.with_needed([one]).isdisjoint(hunks)}

    def inseparable(self, hunk: Hunk) -> list[Hunk]:
        """List the hunks that come and go with one, itself among them."""
        needed = self.with_needed([hunk])
        return [one for one in self._direct if one in needed and hunk in self.with_needed([one])]


def _text(hunk: Hunk, *, is_added: bool) -> str:
    """Return the lines of one side, after the kind of the block that they are in."""
    return "".join(
        f"{''.join(edit.within[:1])}\n{''.join(edit.added if is_added else edit.removed)}" for edit in hunk.edits
    )


def _declared(hunk: Hunk, text: str, other_side: Side) -> set[str]:
    """Return a pattern for the references to each block, local value and file that a side of a hunk has."""
    found = {_REFERENCES[kind].format(*labels) for kind, *labels in _DECLARATION.findall(text)}
    for block in re.findall(r"(?ms)^locals\b(.*?)(?:^\}|\Z)", text):
        found |= {rf"\blocal\.{name}\b" for name in re.findall(r"(?m)^ {1,2}([\w-]+) *=", block)}
    for file in (Path(edit.path) for edit in hunk.edits if edit.path not in other_side.files):
        name = file.parent.name if file.suffix == ".tf" else file.name
        found.add(rf'[/"]{re.escape(name or file.name)}/?"')
    return found


def _uses(text: str, references: Iterable[str]) -> bool:
    return any(re.search(pattern, text, re.DOTALL) for pattern in references)


def ranked_hunks(hunks: Sequence[Hunk], needs: Needs, failure: str) -> dict[Hunk, float]:
    """Return the hunks with their weights: first those that share rare words with a failure, after what they need."""
    named = _words(failure)
    changed = {one: _words(_text(one, is_added=True)) ^ _words(_text(one, is_added=False)) for one in hunks}
    around = {
        one: _words(" ".join([one.version, *(" ".join([*edit.within, *edit.added]) for edit in one.edits)]))
        for one in hunks
    }
    counts = Counter(word for one in hunks for word in changed[one] | around[one])

    def weight(hunk: Hunk) -> float:
        if not (hunk.version or any(map(_has_effect, hunk.edits))):
            return 0.05
        score = sum(1 / counts[word] for words in (changed, changed, around) for word in words[hunk] & named)
        return (1 + score) ** 3

    ranked: dict[Hunk, float] = {}
    for hunk in sorted(hunks, key=weight, reverse=True):
        needed = needs.with_needed([hunk])
        for one in sorted((one for one in hunks if one in needed), key=lambda one: len(needs.with_needed([one]))):
            together = needs.inseparable(one)
            ranked.setdefault(together[0], max(map(weight, together)))
    return ranked


def _has_effect(edit: Edit) -> bool:
    def code(lines: Sequence[str]) -> list[list[str]]:
        return [line.split() for line in lines if not re.match(r"\s*(#(?!!)|//|description\b|$)", line)]

    return edit.path.endswith(_DEPLOYED) and code(edit.removed) != code(edit.added)


def _words(text: str) -> set[str]:
    text = text.lower()
    return {*re.findall(r"\w{2,}", text), *re.findall(r"[a-z]{3,}|[\d./]{7,}", text)}
