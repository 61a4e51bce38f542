"""Compare the resources, outputs and versions of two fresh deployments."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from difflib import SequenceMatcher

from nomad_testkit.baseline.owners import type_of_owner
from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.views.delta import Delta, items_of, unequal
from nomad_testkit.baseline.wording import in_words

RESOURCE, OUTPUTS, VERSIONS = "resource", "outputs", "versions"
"""The kinds of sections. That of a resource ends with its address, and has its attributes."""
MOVED = "its address"
"""The key of the difference for a resource that has moved."""
NULL = "null"
"""The fact of an output without a value."""
_PROTECTION = re.compile(r"encrypt|(block|restrict|ignore)_public|public_access_block")
"""Switches and types of resources without which data is exposed."""


def compare_resources(old: Mapping[str, Facts], new: Mapping[str, Facts]) -> Iterator[tuple[str, Delta]]:
    """Yield each difference with its section."""
    moves = _moves(old, new)
    for before, now in moves.items():
        sentence = f"{_address(before)} is now declared as {_address(now)}"
        yield now, Delta(MOVED, _address(before), _address(now), sentence=sentence)
    old = {moves.get(section, section): _with_moves(facts, moves) for section, facts in old.items()}
    for section in sorted({*old, *new}):
        if section not in old:
            yield section, Delta("the resource", None, True, detail=_summary(new[section]))
        elif section not in new:
            is_loss = bool(_PROTECTION.search(type_of(section)))
            yield section, Delta("the resource", True, None, is_loss, _summary(old[section]))
        else:
            for key, was, value in unequal(old[section], new[section]):
                yield section, _of_attribute(section, key, was, value)


def _of_attribute(section: str, key: str, was: Value, value: Value) -> Delta:
    if section == OUTPUTS and value == NULL and was is not None:
        return Delta(key, "set", NULL, True, "callers of the module get no value")
    if not (isinstance(was, list) or isinstance(value, list)):
        return Delta(key, was, value, is_loss=was is True and bool(_PROTECTION.search(key)))
    before, now = items_of(was), items_of(value)
    removed, added = [], []
    for kind, begin, end, new_begin, new_end in SequenceMatcher(None, before, now, autojunk=False).get_opcodes():
        if kind != "equal":
            removed += before[begin:end]
            added += now[new_begin:new_end]
    key = f"a part of {key}" if before and now else key
    return Delta(key, removed or None, added or None, detail="it has moved" if removed == added else "")


def _summary(facts: Facts) -> str:
    return "; ".join(f"{key} = {in_words(value)}" for key, value in facts.items() if value)


def _address(section: str) -> str:
    return section.partition(" ")[2]


def type_of(section: str) -> str:
    """Return the type of a section's resource; empty if it has none."""
    return type_of_owner(_address(section))


def _moves(old: Mapping[str, Facts], new: Mapping[str, Facts]) -> dict[str, str]:
    """Pair the resources that are gone with the most similar new ones of their types. The plan judges such a move."""
    gone, added = old.keys() - new.keys(), new.keys() - old.keys()
    pairs = [(before, now) for before in sorted(gone) for now in sorted(added) if type_of(before) == type_of(now)]
    moves: dict[str, str] = {}
    for before, now in sorted(pairs, key=lambda pair: len(list(unequal(old[pair[0]], new[pair[1]])))):
        if before not in moves and now not in moves.values():
            moves[before] = now
    return moves


def _with_moves(facts: Facts, moves: Mapping[str, str]) -> Facts:
    def renamed(text: str) -> str:
        for before, now in moves.items():
            text = text.replace(f"<{_address(before)}>", f"<{_address(now)}>")
        return text

    found = dict(facts)
    for key, value in facts.items():
        if isinstance(value, list):
            found[key] = list(map(renamed, value))
        elif isinstance(value, str):
            found[key] = renamed(value)
    return found
