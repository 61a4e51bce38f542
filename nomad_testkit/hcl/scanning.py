"""Tell code from comments and literal text, without a parser.

This is fast, keeps every character, and takes what a parser refuses: templates, and files with mistakes.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Literal, NamedTuple

from nomad_testkit.hcl.syntax import closing_brace, template_parts

_OPENING = re.compile(r'(?P<comment>(?:#|//)[^\n]*|/\*.*?(?:\*/|\Z))|"|<<-?(?P<marker>[\w-]+)\r?\n', re.DOTALL)
_IN_STRING = re.compile(r'\\.|\$\$\{|%%\{|[$%]\{|["\n]')
_NAME = r'(?:"+|[\w.-]++)'
_HEADER = re.compile(rf"({_NAME})((?:[ \t]*+{_NAME})*+)[ \t]*([=:{{])[ \t]*")
"""The beginning of an attribute or a block, in an outline."""
_STRUCTURE = re.compile(r"[{}\[\](),\n]")


class Piece(NamedTuple):
    """A span of a text. A string includes its quotes and interpolations, and a heredoc its markers."""

    kind: Literal["code", "comment", "string", "heredoc"]
    start: int
    end: int


def pieces(text: str, start: int = 0) -> Iterator[Piece]:
    """Split a text from a position. A string that is not closed ends with its line, and a heredoc with the text."""
    while opening := _OPENING.search(text, start):
        yield Piece("code", start, opening.start())
        if opening["comment"]:
            piece = Piece("comment", *opening.span())
        elif marker := opening["marker"]:
            last = re.compile(rf"(?m)^[ \t]*{marker}(?=[ \t\r]*$)").search(text, opening.end())
            piece = Piece("heredoc", opening.start(), last.end() if last else len(text))
        else:
            piece = Piece("string", opening.start(), _string_end(text, opening.end()))
        yield piece
        start = piece.end
    yield Piece("code", start, len(text))


def _string_end(text: str, position: int) -> int:
    while token := _IN_STRING.search(text, position):
        if token[0] == '"':
            return token.end()
        if token[0] == "\n":
            return token.start()
        position = closing_brace(text, token.end()) if token[0] in ("${", "%{") else token.end()
    return len(text)


def outline(text: str) -> str:
    """Return a text of the same length, with spaces for its comments and quotes for its strings and heredocs.

    >>> outline('a = "{b}" /* c */ {').replace('"', "_")
    'a = _____         {'
    """
    fillers = {"comment": " ", "string": '"', "heredoc": '"'}
    return "".join(
        text[start:end] if kind == "code" else fillers[kind] * (end - start) for kind, start, end in pieces(text)
    )


def code_of(text: str) -> str:
    """Return a text of the same length with only its code, also that in interpolations.

    >>> code_of('f("a.b ${c.d}")')
    'f(       c.d  )'
    """
    parts = []
    for kind, start, end in pieces(text):
        if kind == "code":
            parts.append(text[start:end])
        elif kind == "comment":
            parts.append(" " * (end - start))
        else:
            for part, is_code in template_parts(text[start:end]):
                inner = f"  {code_of(part[2:-1])}" if is_code else ""
                parts.append(inner.ljust(len(part)))
    return "".join(parts)


def block_end(text: str, start: int) -> int | None:
    """Return the position after the block whose body begins at `start`; None if it is not closed."""
    depth = 1
    for piece in (one for one in pieces(text, start) if one.kind == "code"):
        for brace in re.finditer(r"[{}]", text[piece.start : piece.end]):
            depth += 1 if brace[0] == "{" else -1
            if depth == 0:
                return piece.start + brace.end()
    return None


@dataclass(frozen=True, slots=True)
class Statement:
    """An attribute, a block, or an item of an object. Its text is `head`, `inner` and `tail`."""

    name: str
    labels: tuple[str, ...]
    is_block: bool
    start: int
    head: str
    inner: str
    """The expression of an attribute, or the body of a block."""
    tail: str
    """A block's brace, or an item's comma."""

    @property
    def text(self) -> str:
        """All of its source."""
        return self.with_inner(self.inner)

    def with_inner(self, inner: str) -> str:
        """Return its source with another expression or body."""
        return self.head + inner + self.tail


def statements(text: str) -> Iterator[Statement]:
    r"""Yield the statements of a file, of a block's body or of an object's inside; skip what is none.

    >>> [(one.name, one.labels, one.inner) for one in statements('a = [1,\n2] # c\nb "x" { c = "}" }')]
    [('a', (), '[1,\n2]'), ('b', ('x',), ' c = "}" ')]
    """
    shape, position = outline(text), 0
    while position < len(shape):
        if not (header := _HEADER.match(shape, position)):
            position += 1
            continue
        names = re.compile(_NAME).finditer(shape, position, header.end(2))
        name, *labels = (text[one.start() : one.end()].strip('"') for one in names)
        is_block = header[3] == "{"
        end = level_end(shape, header.end(), "}" if is_block else ",\n")
        if is_block:
            first, last, end = header.end(3), end, end + 1
        else:
            first, last = header.end(), header.end() + len(shape[header.end() : end].rstrip())
            end = end + 1 if shape.startswith(",", end) else last
        yield Statement(name, tuple(labels), is_block, position, text[position:first], text[first:last], text[last:end])
        position = end


def level_end(shape: str, start: int, ends: str) -> int:
    """Return the position of the first of some characters that is in no brackets, or else the end."""
    depth = 0
    for token in _STRUCTURE.finditer(shape, start):
        if depth == 0 and token[0] in ends:
            return token.start()
        if token[0] in "{[(":
            depth += 1
        elif token[0] in "}])":
            depth -= 1
    return len(shape)


def arguments_of(body: str) -> dict[str, str]:
    """Return the expression of each attribute in a block's body."""
    return {one.name: one.inner for one in statements(body) if not one.is_block}


def first_argument(arguments: str) -> str:
    """Return the first expression in what follows the parenthesis of a call, without comments around it.

    >>> first_argument('"a,${f(1, 2)}", { b = 1 })')
    '"a,${f(1, 2)}"'
    """
    shape = outline(arguments)
    argument = shape[: level_end(shape, 0, ",)")].rstrip()
    return arguments[len(argument) - len(argument.lstrip()) : len(argument)]


def rewritten(text: str, change: Callable[[Statement], str]) -> str:
    """Replace each statement. A shorter one is padded, so that errors have the line numbers of the user's file."""
    parts, done = [], 0
    for statement in statements(text):
        new = change(statement)
        padding = "\n" * (statement.text.count("\n") - new.count("\n"))
        parts += [text[done : statement.start], new, padding]
        done = statement.start + len(statement.text)
    return "".join([*parts, text[done:]])


def with_references(text: str, reference: re.Pattern[str], replace: Callable[[re.Match[str]], str]) -> str:
    """Replace the matches in a text's code and interpolations, but not those in comments and literal text."""
    parts, done = [], 0
    for match in reference.finditer(code_of(text)):
        new = replace(match)
        if new != match[0]:  # the match itself has spaces for the strings in it
            parts += [text[done : match.start()], new]
            done = match.end()
    return "".join([*parts, text[done:]])
