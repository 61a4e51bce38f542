"""What the comparison of one section finds."""

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from typing import NamedTuple

from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.wording import in_words


class Delta(NamedTuple):
    """A `Difference` without its group and section."""

    key: str
    old: Value
    new: Value
    is_loss: bool = False
    detail: str = ""
    items: tuple[str, ...] = ()
    sentence: str = ""
    parts: tuple[str, ...] = ()


def unequal(old: Facts, new: Facts) -> Iterator[tuple[str, Value, Value]]:
    """Yield each key whose values differ, with both values."""
    for key in sorted({*old, *new}):
        if old.get(key) != new.get(key):
            yield key, old.get(key), new.get(key)


def items_of(value: Value) -> list[str]:
    """Return a fact as a list of lines."""
    if value is None:
        return []
    return value if isinstance(value, list) else [in_words(value)]


def diff_of(old: Sequence[str], new: Sequence[str]) -> tuple[str, ...]:
    """Return the lines that are removed and added, each after its sign.

    >>> diff_of(["a", "b", "c"], ["a", "B", "c", "d"])
    ('- b', '+ B', '+ d')
    """
    lines: list[str] = []
    for kind, begin, end, new_begin, new_end in SequenceMatcher(None, old, new, autojunk=False).get_opcodes():
        if kind != "equal":
            lines += [f"- {line}" for line in old[begin:end]]
            lines += [f"+ {line}" for line in new[new_begin:new_end]]
    return tuple(lines)
