"""Reduce removed and added lines, of a script or a block of attributes, to the words that differ."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from typing import NamedTuple

_TERM = re.compile(r"""(?:<[^<>]+>|[^\s"'{}\[\],=:])(?:<[^<>]+>|[^\s"'{}\[\],=])*""")
"""A name or a value, without the punctuation around it."""
_AFTER_A_NAME = re.compile(r"""["']? *(=|:|(?<!\$)\{)""")
_CHECKSUM = re.compile(r" \(checksum \w+\)")
_LABEL = re.compile(r"\{(?:[^{]* )?(?:key|name|device_name|description)=([^={}<]+?)(?: \w+=|\})")
"""What tells a block from the others of its list."""
_MOST_PAIRED = 40
"""With more lines the text was rewritten, and similar lines are a coincidence."""
_SHORT_LINE = 50


class Edit(NamedTuple):
    """A value that was changed, added or removed; it is empty in the version that does not have it."""

    name: str
    old: str
    new: str

    @property
    def is_comment(self) -> bool:
        """Whether it only changes a comment. A line that is commented out is more than that."""
        return all(text.startswith("# ") for text in (self.old, self.new) if text)

    def __str__(self) -> str:
        if self.old == self.new:
            return f"a hidden value in `{self.old}` changed"
        if self.old and self.new:
            return f"{self.name} {self.old} -> {self.new}" if self.name else f"`{self.old}` -> `{self.new}`"
        if self.name:
            return f"added {self.new} to {self.name}" if self.new else f"removed {self.old} from {self.name}"
        return f"added `{self.new}`" if self.new else f"removed `{self.old}`"


def edits_between(removed: Sequence[str], added: Sequence[str]) -> list[Edit]:
    """Pair each removed line with the most similar added one, and list what differs.

    >>> [str(one) for one in edits_between(["{path=/ timeout=3}", "set -e"], ["{path=/up timeout=3}"])]
    ['path / -> /up', 'removed `set -e`']
    """
    removed, added = ([_CHECKSUM.sub("", line).strip() for line in some if line.strip()] for some in (removed, added))
    partners = _partners(removed, added) if max(len(removed), len(added)) <= _MOST_PAIRED else {}
    edits: list[Edit] = []
    for number, line in enumerate(removed):
        edits += _within(line, added[partners[number]]) if number in partners else [Edit("", line, "")]
    return edits + [Edit("", "", line) for number, line in enumerate(added) if number not in partners.values()]


def values_in(text: str) -> list[str]:
    """Return the terms of a text that are not names.

    >>> values_in('client { gc_interval = "5m" }')
    ['5m']
    """
    return [term[0] for term in _TERM.finditer(text) if not _is_name(term)]


def _partners(removed: Sequence[str], added: Sequence[str]) -> dict[int, int]:
    """Map the positions of removed lines to those of added ones with which they share at least half of their terms."""
    similarity = {
        (one, other): SequenceMatcher(None, _TERM.findall(old), _TERM.findall(new)).ratio()
        for one, old in enumerate(removed)
        for other, new in enumerate(added)
        if _label_of(old) == _label_of(new) or len(removed) == len(added) == 1
    }
    partners: dict[int, int] = {}
    for (one, other), ratio in sorted(similarity.items(), key=lambda item: -item[1]):
        if ratio >= 0.5 and one not in partners and other not in partners.values():
            partners[one] = other
    return partners


def _within(old: str, new: str) -> list[Edit]:
    edits = list(_of_terms(list(_TERM.finditer(old)), list(_TERM.finditer(new))))
    # A word of a command says little without the rest of it.
    if not edits or (max(len(old), len(new)) <= _SHORT_LINE and not all(one.name for one in edits)):
        return [Edit("", old, new)]
    if any(re.match(r"[^{]*\}.*\{", text) for one in edits for text in (one.old, one.new)):  # it spans two blocks
        return [Edit("", old, new)]
    if (label := _label_of(old)) and label == _label_of(new):
        return [one._replace(name=f"{label}: {one.name}" if one.name else label) for one in edits]
    return edits


def _label_of(line: str) -> str:
    return found[1] if (found := _LABEL.match(line)) else ""


def _of_terms(old: Sequence[re.Match[str]], new: Sequence[re.Match[str]]) -> Iterator[Edit]:
    matcher = SequenceMatcher(None, [term[0] for term in old], [term[0] for term in new], autojunk=False)
    for kind, begin, end, new_begin, new_end in matcher.get_opcodes():
        if kind == "equal":
            continue
        before, now = old[begin:end], new[new_begin:new_end]
        name = "" if any(map(_is_name, (*before, *now))) else _name_before(old[:begin])
        yield Edit(name, _text_of(before), _text_of(now))


def _name_before(terms: Sequence[re.Match[str]]) -> str:
    """Return the name of the value that follows some terms: an option right before it, or else the last assignment."""
    if terms and terms[-1][0].startswith("--"):
        return terms[-1][0]
    return next((term[0] for term in reversed(terms) if _is_name(term)), "")


def _is_name(term: re.Match[str]) -> bool:
    return term[0].endswith(":") or bool(_AFTER_A_NAME.match(term.string, term.end()))


def _text_of(terms: Sequence[re.Match[str]]) -> str:
    """Return the part of a line with some terms. Its quotes are left out, since it may begin between two."""
    text = terms[0].string[terms[0].start() : terms[-1].end()] if terms else ""
    unclosed = text.count("{") - text.count("}")
    return re.sub(r'" *: *', " = ", text).replace('"', "") + "}" * unclosed
