"""Files that assign values to variables: Terraform's tfvars, Packer's pkrvars, and those of jobs."""

import re
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import ExampleError, os_errors_as
from nomad_testkit.hcl import syntax
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.syntax import ParseError, is_metadata, literal, load_json, source_of, subtrees, unquoted

_STRING = re.compile(r'"((?:[^"\\\n]|\\.)*)')
_KEY = re.compile(r"""(?m)(?:^|[{,])[ \t]*"?([\w-]+)"?[ \t]*[=:]""")


class BlockError(ParseError):
    """A file of variables has a block."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """One value of a variable."""

    name: str
    value: Any = field(repr=False)
    parsed: bool = True
    """If not, `value` lists the texts that may be part of it; the program that gets it decides whether it is valid."""
    source: str = field(default="", repr=False, compare=False)
    """The value in the native syntax, if it is from a file."""


def assignments(text: str, *, is_json: bool) -> list[Assignment]:
    """List the assignments in a text. Raise ParseError, also for a block.

    >>> [(one.name, one.value, one.source) for one in assignments('zones = ["a"] # one', is_json=False)]
    [('zones', ['a'], '["a"]')]
    """
    if is_json:
        return [Assignment(name, value, source=source_of(value)) for name, value in load_json(text).items()]
    for item in subtrees(syntax.parse_tree(text).children[0]):
        if item.data == "block":
            raise BlockError("a block", item.meta.line, item.meta.column)
    file = Block.parse(text)
    return [
        Assignment(name, literal(value), source=file.text(name).partition("=")[2].strip())
        for name, value in file.body.items()
        if not is_metadata(name)
    ]


def may_assign(text: str, names: Collection[str]) -> bool:
    """Return whether a text may assign one of these variables. This is much faster than parsing it."""
    return not set(_KEY.findall(text)).isdisjoint(names)


def in_file(file: Path, declared: Collection[str]) -> list[Assignment]:
    """List the assignments in a file, as far as they can be read.

    Raise ExampleError, without any of its text, for a file that cannot be read or is invalid JSON.
    """
    text = read_text(file, newline=None)
    try:
        return assignments(text, is_json=is_json(file, text))
    except ParseError as error:
        if is_json(file, text):
            found = f"line {error.line}, column {error.column}: found {error.what}"
            raise ExampleError(f"{file}: {found}; expected a JSON object with a value for each variable") from None
    # python-hcl2 rejects some valid files, so read each assignment by itself.
    parts = re.split(rf"^[ \t]*({'|'.join(map(re.escape, declared))})[ \t]*=", text, flags=re.MULTILINE)
    return [expression(name, value) for name, value in zip(parts[1::2], parts[2::2], strict=True)]


def read_text(file: Path, newline: str | None = "") -> str:
    """Return the text of a file of variables, by default with its own line endings. Raise ExampleError."""
    with os_errors_as(ExampleError, f"{file} cannot be read"):
        text = file.read_text("utf-8-sig", errors="replace", newline=newline)
    if "\0" in text:  # no value would be found, so none would be hidden in Terraform's error
        raise ExampleError(f"{file}: expected text in UTF-8, found zero bytes")
    return text


def is_json(file: Path, text: str) -> bool:
    """Return whether a file of variables is JSON; no HCL file begins with a brace."""
    return file.suffix == ".json" or text.lstrip().startswith("{")


def expression(name: str, text: str) -> Assignment:
    """Parse the text of a value."""
    try:
        return Assignment(name, literal(syntax.parse(f"value = {text}\n")["value"]))
    except ParseError:
        lines = [line.strip(' \t",') for line in text.splitlines()]
        strings = [unquoted(f'"{string}"') for string in _STRING.findall(text)]
        return Assignment(name, [*lines, *strings], parsed=False)
