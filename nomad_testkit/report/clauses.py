"""Print a long sentence whole, a clause to a line. Cutting one may lose a word such as "not"."""

import re

from nomad_testkit.words import cut_middle

_ROW = 120
_LONGEST_CLAUSE = 2000
"""Only one that quotes a program's output without any limit is that long."""
_MARKS = re.compile(r"""`[^`]*`|"[^"]*"|(?<= )'[^']*'|[()]|; """)
"""Quotations, which are skipped, parentheses, and the end of a clause."""


def clause_lines(sentence: str, indent: str = "      ") -> list[str]:
    """Return one line if it fits into a row.

    >>> clause_lines(f"{'a' * 100} (b; c); it runs `d; e`", "  ")[1:]
    ['  it runs `d; e`']
    """
    if len(sentence) <= _ROW:
        return [sentence]
    clauses, start, depth = [], 0, 0
    for mark in _MARKS.finditer(sentence):
        if mark[0] == "(":
            depth += 1
        elif mark[0] == ")":
            depth = max(depth - 1, 0)
        elif mark[0] == "; " and not depth:
            clauses.append(sentence[start : mark.start() + 1])
            start = mark.end()
    first, *others = map(bounded, [*clauses, sentence[start:]])
    return [first, *(indent + clause for clause in others)]


def bounded(line: str) -> str:
    """Return a line whole, unless it quotes pages of output."""
    return cut_middle(line, _LONGEST_CLAUSE)
