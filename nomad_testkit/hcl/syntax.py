"""Parse HCL with python-hcl2, and convert between the three forms of a value.

- As *written*, which is python-hcl2's form: a string keeps its quotes, and any other expression is ``${expression}``.
- As a *template*, which is HCL's JSON syntax: a string has no quotes, and may have interpolations.
- As a *literal*: plain data.
"""

import functools
import json
import re
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

lazy import hcl2  # loading its grammar takes half a second
lazy from lark.exceptions import LarkError

_METADATA = re.compile(r"__(is_block|comments|inline_comments)__")
_HEREDOC = re.compile(r"<<(-?)([\w-]+)\r?\n((?:.*\n)?)[ \t]*\2\s*", re.DOTALL)
_ESCAPE = re.compile(r'\\([nrt"\\]|u[0-9a-fA-F]{4}|U00(?:0[0-9a-fA-F]|10)[0-9a-fA-F]{4})')
_CHARACTERS = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\"}
_NOT_IN_HCL = {"\\b": "\\u0008", "\\f": "\\u000c"}
"""JSON's escapes that HCL does not have."""
_OPENING = re.compile(r"\$\$\{|%%\{|[$%]\{")
_IN_BRACES = re.compile(r'\\.|\$\$\{|%%\{|[$%]\{|[{}"]', re.DOTALL)


class ParseError(ValueError):
    """A text is neither HCL nor JSON. The message has the position and none of the text, which may be secret."""

    def __init__(self, what: str, line: object = "?", column: object = "?") -> None:
        super().__init__(f"{what} at line {line}, column {column}")
        self.what, self.line, self.column = what, line, column


def read_text(file: Path) -> str:
    """Return a file's text without a byte order mark, and with its own line endings. Raise OSError."""
    return file.read_bytes().decode("utf-8-sig", errors="replace")


@functools.lru_cache(maxsize=256)
def parse_tree(text: str) -> Any:
    """Return the syntax tree of a file as lark builds it, which callers share and must not change. Raise ParseError."""
    try:
        return hcl2.parses_to_tree(text)
    except LarkError as error:
        raise ParseError("unexpected text", getattr(error, "line", "?"), getattr(error, "column", "?")) from None


@functools.lru_cache(maxsize=1024)
def parse(text: str) -> dict[str, Any]:
    """Return a file's values as they are written, which callers share and must not change. Raise ParseError."""
    try:
        document: dict[str, Any] = hcl2.serialize(hcl2.transform(parse_tree(text)))
    except LarkError, RuntimeError:  # such as an attribute and a block of one name
        raise ParseError("an invalid structure") from None
    return document


def load_json(text: str, make_object: Callable[[list[tuple[str, Any]]], dict[str, Any]] = dict) -> dict[str, Any]:
    """Return the object of a file in the JSON syntax, which also takes a list of objects. Raise ParseError."""
    try:
        document = json.loads(text, object_pairs_hook=make_object)
    except json.JSONDecodeError as error:  # it holds the whole text
        raise ParseError("invalid JSON", error.lineno, error.colno) from None
    except RecursionError:
        raise ParseError("JSON that is nested too deeply", 1, 1) from None
    objects = document if isinstance(document, list) else [document]
    if not all(isinstance(one, dict) for one in objects):
        raise ParseError("JSON of another type", 1, 1)
    return make_object([pair for one in objects for pair in one.items()])


@functools.lru_cache(maxsize=4096)
def expression_tree(text: str) -> Any:
    """Return the syntax tree of one expression. Raise ParseError."""
    first, *others = subtrees(parse_tree.__wrapped__(f"value = {text}\n").children[0])
    if others:
        raise ParseError("more than one expression", others[0].meta.line, others[0].meta.column)
    return first.children[-1]


def subtrees(node: Any) -> list[Any]:
    """List the subtrees of a node, without tokens and comments."""
    return [child for child in node.children if getattr(child, "data", "new_line_or_comment") != "new_line_or_comment"]


def word(node: Any) -> str:
    """Return the text of an identifier or operator."""
    return str(node.children[0])


def is_metadata(key: str) -> bool:
    """Return whether python-hcl2 has added a key to a block."""
    return bool(_METADATA.fullmatch(key))


def literal(value: Any) -> Any:
    """Convert a written value to plain data; an expression stays text."""
    if isinstance(value, str):
        return unquoted(value)
    if isinstance(value, list):
        return [literal(item) for item in value]
    if isinstance(value, dict):
        return {unquoted(str(key)): literal(item) for key, item in value.items() if not is_metadata(str(key))}
    return value


def unquoted(text: str) -> str:
    r"""Return the value of a quoted string or a heredoc.

    >>> unquoted(r'"a\tb $${c}"'), unquoted('"<<-EOT\n  a\n    b\n  EOT"')
    ('a\tb ${c}', 'a\n  b\n')
    """
    if not _is_quoted(text):
        return text
    value = heredoc(text[1:-1])
    if value is None:
        value = _unescaped(text[1:-1])
    return value.replace("$${", "${").replace("%%{", "%{")


def heredoc(text: str) -> str | None:
    """Return the template in a heredoc; None for any other text."""
    if not (match := _HEREDOC.fullmatch(text)):
        return None
    return textwrap.dedent(match[3]) if match[1] else match[3]


def expression(value: Any) -> str:
    """Return the source of a written value.

    >>> expression({"Team": '"web"', "Zones": ["${var.zone}", 2]})
    '{"Team" = "web", "Zones" = [var.zone, 2]}'
    """
    if isinstance(value, list):
        return f"[{', '.join(map(expression, value))}]"
    if isinstance(value, dict):
        items = {key: item for key, item in value.items() if not is_metadata(key)}
        keys = {key: expression(key) if key.startswith(('"', "${")) else f'"{key}"' for key in items}
        return f"{{{', '.join(f'{keys[key]} = {expression(item)}' for key, item in items.items())}}}"
    if not isinstance(value, str):
        return json.dumps(value)
    return value[2:-1] if value.startswith("${") else value


def source_of(data: Any) -> str:
    """Return the source of plain data. Raise TypeError if JSON has no form for it.

    >>> source_of({"a": ["${b}", 1]})
    '{"a": ["$${b}", 1]}'
    """
    return _as_json(data).replace("${", "$${").replace("%{", "%%{")


def to_template(value: Any) -> Any:
    r"""Convert a written value to a template.

    >>> to_template(['"a\\t${f("\\t")} $${b}"', "${var.c}"])
    ['a\t${f("\\t")} $${b}', '${var.c}']
    """
    if isinstance(value, list):
        return [to_template(item) for item in value]
    if isinstance(value, dict):
        return {to_template(key): to_template(item) for key, item in value.items() if not is_metadata(key)}
    if not (isinstance(value, str) and _is_quoted(value)):
        return value
    if (text := heredoc(value[1:-1])) is not None:
        return text
    return "".join(part if is_code else _unescaped(part) for part, is_code in template_parts(value[1:-1]))


def from_template(text: str) -> str:
    """Convert a template to a written string.

    >>> print(from_template('say "${upper("a")}"'))
    "say \\"${upper("a")}\\""
    """
    inner = "".join(part if is_code else _as_json(part)[1:-1] for part, is_code in template_parts(text))
    return f'"{inner}"'


def template_parts(text: str) -> Iterator[tuple[str, bool]]:
    """Yield the parts of a template, each with whether it is an interpolation or a directive."""
    done = 0
    for opening in _OPENING.finditer(text):
        is_escaped = len(opening[0]) > len("${")
        if opening.start() >= done and not is_escaped:
            if opening.start() > done:
                yield text[done : opening.start()], False
            done = closing_brace(text, opening.end())
            yield text[opening.start() : done], True
    if done < len(text):
        yield text[done:], False


def closing_brace(text: str, start: int) -> int:
    """Return the position after the brace that closes an interpolation; the end if none does."""
    opened = ["{"]
    for match in _IN_BRACES.finditer(text, start):
        token, in_string = match[0], opened[-1] == '"'
        if token == ('"' if in_string else "}"):
            opened.pop()
        elif token in (("${", "%{") if in_string else ("{", '"')):
            opened.append(token[-1])
        if not opened:
            return match.end()
    return len(text)


def _is_quoted(text: str) -> bool:
    return len(text) > 1 and text[0] == text[-1] == '"'


def _unescaped(text: str) -> str:
    return _ESCAPE.sub(lambda match: _CHARACTERS.get(match[1]) or chr(int(match[1][1:], 16)), text)


def _as_json(data: Any) -> str:
    text = json.dumps(data, ensure_ascii=False)
    return re.sub(r"\\[\\bf]", lambda match: _NOT_IN_HCL.get(match[0], match[0]), text)
