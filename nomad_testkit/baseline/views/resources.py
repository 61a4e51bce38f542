"""Compare the resources, outputs and versions of two fresh deployments."""

import re
from collections.abc import Iterator, Mapping

from nomad_testkit.baseline.owners import type_of_owner
from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.views.delta import Delta, diff_of, items_of, unequal
from nomad_testkit.baseline.wording import in_words
from nomad_testkit.redaction import HIDDEN

RESOURCE, OUTPUTS, VERSIONS = "resource", "outputs", "versions"
"""The kinds of sections. That of a resource ends with its address, and has its attributes."""
MOVED = "its address"
"""The key of the difference for a resource that has moved."""
MASKS = "masks"
"""Is in what is `written`, if all attributes show only the words of the repository."""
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
    lines = diff_of(before, now)
    removed, added = ([line[2:] for line in lines if line.startswith(sign)] for sign in "-+")
    key = f"a part of {key}" if before and now else key
    return Delta(key, removed or None, added or None, detail="it has moved" if removed == added else "", parts=lines)


def with_masks_of(new: Mapping[str, Facts], old: Mapping[str, Facts]) -> dict[str, Facts]:
    """Give the values of release 0.8 or earlier today's form, if they differ only in the words that are hidden."""

    def todays(line: str, lines: list[str]) -> str:
        alike = (other for other in lines if _fits(line, other) or _fits(other, line))
        return line if line in lines else next(alike, line)

    def value_of(value: Value, now: Value) -> Value:
        if isinstance(value, list):
            return [todays(line, items_of(now)) for line in value]
        return todays(value, [now]) if isinstance(value, str) and isinstance(now, str) else value

    return {
        section: {key: value_of(value, new.get(section, {}).get(key)) for key, value in facts.items()}
        for section, facts in old.items()
    }


def _fits(text: str, masked: str) -> bool:
    """Return whether a text could be masked so, and shows more."""
    text, masked = (re.sub(r" \(checksum \w+\)", "", one) for one in (text, masked))
    pattern = "[^\\s]+".join(map(re.escape, masked.split(HIDDEN)))
    return text != masked and bool(re.fullmatch(pattern, text))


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
