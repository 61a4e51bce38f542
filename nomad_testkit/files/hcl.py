"""Parse HCL with python-hcl2, and convert its literals to Python values."""

from __future__ import annotations

import functools
import json
import re
import textwrap
from typing import Any

_METADATA = re.compile(r"__(is_block|comments|inline_comments)__")
_HEREDOC = re.compile(r"<<(-?)([\w-]+)\r?\n((?:.*\n)?)[ \t]*\2\s*", re.DOTALL)
_ESCAPE = re.compile(r'\\([nrt"\\]|u[0-9a-fA-F]{4}|U00(?:0[0-9a-fA-F]|10)[0-9a-fA-F]{4})')
_CHARACTERS = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\"}


@functools.lru_cache(maxsize=1024)
def parse(text: str) -> dict[str, Any]:
    """Return python-hcl2's document, which callers share and must not change.

    Raise ValueError with the position, and without any of the text.
    """
    # Loading its grammar takes half a second.
    import hcl2
    from lark.exceptions import LarkError

    try:
        document: dict[str, Any] = hcl2.loads(text)
    except LarkError as error:
        line, column = getattr(error, "line", "?"), getattr(error, "column", "?")
        raise ValueError(f"unexpected text at line {line}, column {column}") from None
    return document


@functools.lru_cache(maxsize=1024)
def expression_tree(text: str) -> Any:
    """Return the syntax tree of an expression, as lark builds it. Raise ValueError if it is none."""
    import hcl2
    from lark.exceptions import LarkError

    try:
        tree: Any = hcl2.parses_to_tree(f"value = {text}\n")
    except LarkError:
        raise ValueError("invalid expression") from None
    return tree.children[0].children[0].children[-1]


def literal(value: Any) -> Any:
    """Convert a part of a document to plain values; an expression stays text."""
    if isinstance(value, str):
        return unquoted(value)
    if isinstance(value, list):
        return [literal(item) for item in value]
    if isinstance(value, dict):
        return {unquoted(str(key)): literal(item) for key, item in value.items() if not _METADATA.fullmatch(str(key))}
    return value


def expression(value: Any) -> str:
    """Write a part of a document in the native syntax again.

    >>> expression({"Team": '"web"', "Zones": ["${var.zone}", 2]})
    '{"Team" = "web", "Zones" = [var.zone, 2]}'
    """
    if isinstance(value, list):
        return f"[{', '.join(map(expression, value))}]"
    if isinstance(value, dict):
        items = {key: item for key, item in value.items() if not _METADATA.fullmatch(key)}
        keys = {key: expression(key) if key.startswith(('"', "${")) else f'"{key}"' for key in items}
        return f"{{{', '.join(f'{keys[key]} = {expression(item)}' for key, item in items.items())}}}"
    if not isinstance(value, str):
        return json.dumps(value)
    return value[2:-1] if value.startswith("${") else value


def unquoted(text: str) -> str:
    r"""Return the value of a quoted string or a heredoc.

    >>> unquoted(r'"a\tb $${c}"'), unquoted('"<<-EOT\n  a\n    b\n  EOT"')
    ('a\tb ${c}', 'a\n  b\n')
    """
    if len(text) < 2 or not (text[0] == text[-1] == '"'):
        return text
    if heredoc := _HEREDOC.fullmatch(text[1:-1]):
        value = textwrap.dedent(heredoc[3]) if heredoc[1] else heredoc[3]
    else:
        value = _ESCAPE.sub(lambda match: _CHARACTERS.get(match[1]) or chr(int(match[1][1:], 16)), text[1:-1])
    return value.replace("$${", "${").replace("%%{", "%{")
