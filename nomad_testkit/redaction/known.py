"""Hide secrets with known values, even if a tool has shortened them."""

import re
import threading
from collections.abc import Iterable, Sequence
from urllib.parse import quote

from nomad_testkit.redaction.words import HIDDEN

_WITH_DOTS = 6
"""The shortest beginning or end of a secret that is hidden next to an ellipsis, in characters."""
_BARE = 8
"""The shortest part that is hidden without an ellipsis, such as in a column of a table."""
_SHORTENED = 16
"""The shortest secret whose parts are worth hiding."""
_DOTS = re.compile(r"\.{2,}|…|\*{3,}|\[\.\.\.\]|\[…\]|\]\.\.\.\[|\]…\[")
"""What tools put in place of the rest, also backwards."""
_INSIDE = re.compile(r"[A-Za-z0-9+/=_-]")
"""The characters of tokens: beside one, the beginning of a secret belongs to another word."""


class KnownSecrets:
    """Values to hide, whole and line by line, if they have `least` characters.

    >>> known = KnownSecrets(["0123-4567-89ab-cdef"])
    >>> known.hide("token 0123-4567-89ab-cdef, or 0123-45...9ab-cdef, or 0123-4567")
    'token (hidden), or (hidden), or (hidden)'
    """

    def __init__(self, values: Iterable[str] = (), *, least: int = 3) -> None:
        self._least = least
        self._values: tuple[str, ...] = ()
        self._lock = threading.Lock()
        self.add(values)

    def add(self, values: Iterable[str]) -> None:
        """Hide these values too."""
        forms = set[str]()
        for value in values:
            text = str.__str__(value)
            for line in (text, *map(str.strip, text.splitlines())):
                if len(line) >= self._least and not line.startswith("-----"):
                    forms |= {line, quote(line, safe="")}
        with self._lock:  # the longest first: one secret may be the beginning of another
            self._values = tuple(sorted({*self._values, *forms}, key=lambda form: (-len(form), form)))

    def hide(self, text: str) -> str:
        """Hide every value in a text, and the remains of shortened values."""
        for value in self._values:
            text = text.replace(value, HIDDEN)
        shortened = [value for value in self._values if len(value) >= _SHORTENED]
        text = _hide_beginnings(text, shortened, HIDDEN)
        return _hide_beginnings(text[::-1], [value[::-1] for value in shortened], HIDDEN[::-1])[::-1]


def _hide_beginnings(text: str, values: Sequence[str], hidden: str) -> str:
    """Hide what is left of values that were cut off, with the dots in their place and what follows of their ends."""
    for value in values:
        begin = text.find(value[:_WITH_DOTS])
        while begin >= 0:
            end = begin + _common(value, text[begin : begin + len(value)])
            dots = _DOTS.match(text, end)
            alone = not (_INSIDE.match(text[begin - 1 : begin]) or _INSIDE.match(text[end : end + 1]))
            if (dots or (end - begin >= _BARE and alone)) and not _is_word(value, text[begin:end]):
                if dots is not None:  # pytest keeps both ends of a text
                    end = dots.end()
                    end += max(_common_end(secret, text[end : end + len(secret)]) for secret in values)
                text = text[:begin] + hidden + text[end:]
                end = begin + len(hidden)
            begin = text.find(value[:_WITH_DOTS], max(end, begin + 1))
    return text


def _is_word(value: str, part: str) -> bool:
    """Return whether the beginning of a value may be an ordinary word that the text has for another reason."""
    return part.isalpha() and (part.islower() or part.isupper()) and 2 * len(part) < len(value)


def _common(one: str, other: str) -> int:
    """Return the length of the common prefix."""
    return next((n for n, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), min(len(one), len(other)))


def _common_end(value: str, text: str) -> int:
    """Count the characters at the beginning of a text that a value ends with."""
    return next((n for n in range(len(text), 0, -1) if value.endswith(text[:n])), 0)
