"""Mask a line of a team's code or script, which has no settings that are known to be safe."""

import re
from collections.abc import Callable

from nomad_testkit.redaction import HIDDEN, redact
from nomad_testkit.redaction.formats import UUID

_WORD = re.compile(r"[A-Za-z0-9]+")
_TERM = re.compile(r"""[^\s"'=]+""")
_READABLE = re.compile(
    r"\d{12}|\d{1,7}[A-Za-z]{0,7}|"
    r"([A-Z]{0,12}[a-z]{2,20}+|A[st]|By|I[dfnps]|No|O[fnr]|To|Up){0,8}[A-Za-z]?[A-Z]{0,15}(\d{1,3}[a-z]{0,8})?"
)
"""An account, a number with its unit, or words as in ``LimitNOFILE`` and ``base64encode``."""
_KEY = re.compile(rf"{UUID}|[A-Za-z0-9+/]{{20,}}={{1,2}}(?![\w$/])")


def words_in(text: str) -> set[str]:
    """Return the words of a text, as `masked_code` splits it."""
    return set(_WORD.findall(text))


def masked_code(line: str, is_public: Callable[[str], bool] = bool) -> str:
    """Hide what `redact` does, and each term with a word that looks random or is not public.

    >>> masked_code("login ops x7Kq2mP9 --port 8200"), masked_code("login ops swordfish", {"login", "ops"}.__contains__)
    ('login ops (hidden) --port 8200', 'login ops (hidden)')
    """

    def shown(term: re.Match[str]) -> str:
        # All of it: the short parts of a random password look like words.
        is_safe = all(_READABLE.fullmatch(word) and is_public(word) for word in words_in(term[0]))
        return term[0] if is_safe else HIDDEN

    pieces = _KEY.sub(HIDDEN, redact(line)).split(HIDDEN)
    return HIDDEN.join(_TERM.sub(shown, piece) for piece in pieces)
